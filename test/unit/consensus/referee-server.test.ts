import { expect, test } from 'vitest';
import { problemOf } from '../../../src/consensus/referee/server-checks.ts';

const ALONE = {
  redis_version: '7.2.4',
  role: 'master',
  loading: '0',
  aof_enabled: '1',
  aof_last_write_status: 'ok',
};
const RIGHT = new Map([
  ['appendfsync', 'always'],
  ['no-appendfsync-on-rewrite', 'no'],
  ['maxmemory', '0'],
]);

test.each([
  ['Redis', { redis_mode: 'standalone' }, undefined],
  ['Redis Cluster', { redis_mode: 'cluster' }, 'Cluster'],
  ['Valkey', { server_name: 'valkey', server_mode: 'standalone' }, undefined],
  ['Valkey Cluster', { server_name: 'valkey', server_mode: 'cluster' }, 'Cluster'],
  ['a server that does not say', {}, 'does not report'],
])('%s is classified by its mode', (_, mode, reason) => {
  const info = new Map(Object.entries({ ...ALONE, ...mode }));
  const problem = problemOf({ info, settings: RIGHT, clients: [] }, false);
  if (reason === undefined) expect(problem).toBeUndefined();
  else expect(problem?.reason).toContain(reason);
});
