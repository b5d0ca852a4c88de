import { expect, it } from 'vitest';
import { portDrawer } from '../../support/free-ports.ts';

const alone = (port: number) => [port];
const withNext = (port: number) => [port, port + 1];

function drawer(candidates: number[], { most = 100, busy = [] as number[] } = {}) {
  const candidate = () => candidates.shift() ?? expect.unreachable('no candidate is left');
  return portDrawer(candidate, (port) => Promise.resolve(busy.includes(port) ? 'is in use' : undefined), most);
}

it('gives no port twice, although no server listens on it yet', async () => {
  const draw = drawer([10, 10, 11, 20, 19, 30]);
  expect(await Promise.all([draw(withNext), draw(alone), draw(withNext)])).toEqual([10, 20, 30]);
});

it('passes over a candidate if a port that derives from it is in use', async () => {
  expect(await drawer([10, 20], { busy: [11] })(withNext)).toBe(20);
});

it('forgets the oldest ports first', async () => {
  const draw = drawer([10, 20, 10, 30, 20, 10], { most: 2 });
  const ports: number[] = [];
  for (let i = 0; i < 4; i++) ports.push(await draw(alone));
  expect(ports).toEqual([10, 20, 30, 10]);
});
