import { rmSync } from 'node:fs';
import { afterAll, beforeAll, expect, it, onTestFailed } from 'vitest';
import { askStatus } from '../../../src/cli/status/ask.ts';
import { IdentityFile } from '../../../src/cluster/identity/identity.ts';
import { VolatilePosition } from '../../../src/cluster/identity/volatile-position.ts';
import { Machine, startAll } from '../../support/machine.ts';
import { waitFor } from '../../support/wait-for.ts';

let all: Machine[];

beforeAll(async () => {
  all = await Promise.all([1, 2, 3, 4, 5].map(() => Machine.create()));
  await Promise.all(all.map((machine) => machine.install()));
  for (const machine of all) machine.configure(all, { heartbeat: { timeout: '3s' }, election: { timeout: '1s' } });
  await startAll(all);
  await all[0].values('CREATE TABLE t (n int PRIMARY KEY)');
});
afterAll(() => Promise.all(all.map((machine) => machine.remove())));

const positionOf = ({ dataDir }: Machine): VolatilePosition =>
  new VolatilePosition(new IdentityFile(dataDir).current!.log);

const insert = (machine: Machine, n: number): Promise<unknown> =>
  waitFor(`row ${n} is inserted`, () => machine.values(`INSERT INTO t VALUES (${n}) ON CONFLICT DO NOTHING`), {
    describe: () => machine.log.slice(-3000),
  });

async function reboot(machine: Machine): Promise<void> {
  await machine.stopProxy('SIGKILL');
  rmSync(positionOf(machine).path);
  await machine.startProxy();
  // The node records its position again when its disk has reached the floor.
  await waitFor('the node votes', () => positionOf(machine).read() !== undefined, {
    describe: () => machine.log.slice(-3000),
  });
}

it('a restarted machine votes again while one of five voters is down', async () => {
  const [one, two, three, four, five] = all;
  onTestFailed(() => console.log(all.map(({ log }) => log.slice(-4000)).join('\n')));
  await five.stopProxy('SIGKILL');
  await insert(one, 1);
  await reboot(two);
  await expect.poll(async () => (await askStatus(one.admin)).unconfirmedCopies ?? []).toEqual([]);
  // No majority remains without node 2.
  await three.stopProxy('SIGKILL');
  await insert(two, 2);
  await startAll([three, five]);
  await reboot(four);
  await insert(four, 3);
  for (const machine of all) {
    await machine.ready();
    expect(await machine.values('TABLE t ORDER BY n')).toEqual([1, 2, 3]);
  }
});
