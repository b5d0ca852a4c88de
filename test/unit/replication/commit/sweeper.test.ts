import { expect, it } from 'vitest';
import { Sweeper } from '../../../../src/replication/commit/sweeper.ts';
import type { Gid } from '../../../../src/runtime/ids.ts';
import { createLogger } from '../../../../src/runtime/log.ts';

it('rolls back an unknown prepared transaction that two scans find, even if a scan in between fails', async () => {
  const prepared = new Set(['left', 'known']);
  let isUp = true;
  let isBroken = false;
  let key = 'postgres';
  const database = {
    preparedGids: () => (isBroken ? Promise.reject(new Error('connection lost')) : Promise.resolve([...prepared])),
    rollbackPrepared: (gid: Gid) => Promise.resolve(void prepared.delete(gid)),
  };
  const empty = { ...database, preparedGids: () => Promise.resolve([]) };
  const sweeper = new Sweeper({
    databases: () => (isUp ? [[key, key === 'other' ? empty : database] as const] : []),
    isAbandoned: (gid) => gid === ('left' as Gid),
    log: createLogger('silent'),
  });
  await sweeper.sweep();
  expect([...prepared]).toEqual(['left', 'known']);
  // The next sweep visits another database.
  key = 'other';
  await sweeper.sweep();
  key = 'postgres';
  isUp = false;
  await sweeper.sweep();
  isUp = isBroken = true;
  await sweeper.sweep();
  isBroken = false;
  await sweeper.sweep();
  expect([...prepared]).toEqual(['known']);
});
