import { expect, it } from 'vitest';
import { PortPlan } from '../../../src/cli/dev/ports.ts';
import { freeFirstPort, freePort } from '../../support/free-ports.ts';

it('gives no port twice, although no server listens on it yet', async () => {
  const ports: number[] = [];
  for (let i = 0; i < 20; i++) {
    const [first, ...single] = await Promise.all([freeFirstPort(3), ...Array.from({ length: 10 }, freePort)]);
    ports.push(...single, ...new PortPlan(first, 3).purposes(true).map(({ port }) => port));
  }
  expect(new Set(ports).size).toBe(ports.length);
});
