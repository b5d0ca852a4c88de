import { describe, expect, it } from 'vitest';
import { openClient } from '../../support/clients.ts';
import { useCluster } from '../../support/fixture.ts';
import { isFollowing } from '../../support/followers.ts';
import { DEBIAN_BIN, has } from '../../support/programs.ts';
import { queryOnce } from '../../support/query-once.ts';
import { waitFor } from '../../support/wait-for.ts';

describe.runIf(has('postgresql-15-cron'))('pg_cron on a follower', () => {
  const c = useCluster({
    nodes: 1,
    followers: 1,
    asSuperuser: true,
    postgresBin: DEBIAN_BIN,
    serverSettings: [`shared_preload_libraries = 'pg_cron'`, `cron.host = '127.0.0.1'`],
  });
  const onFollower = (sql: string) => queryOnce(c.cluster.node(2).postgresUri, sql);
  const followerHas = (sql: string) => waitFor(sql, async () => (await onFollower(sql)).length > 0);

  // On one machine, all schedulers reach one proxy. These clients do what they would do on two.
  it('runs no job, not even one that only reads', async () => {
    await c.each('CREATE EXTENSION pg_cron', `SELECT cron.schedule('rare', '0 0 30 2 *', 'SELECT 1')`);
    await followerHas(`SELECT FROM cron.job WHERE nodename ~ '/pgmm'`);
    await waitFor('the follower serves reads', () => isFollowing(c, 2));
    const start = async (node: number): Promise<string> =>
      (await (await openClient(`${c.cluster.node(node).uri}?application_name=pg_cron`)).query('SELECT 1')).command;
    expect([await start(2), await start(1)]).toEqual(['SKIPPED', 'SELECT']);
  });

  it('keeps its own run IDs when the sequences move to their reservations', async () => {
    await c.each('CREATE TABLE item (id serial)', 'INSERT INTO item DEFAULT VALUES');
    await followerHas('SELECT FROM item');
    await c.cluster.dev('stop', '2', 'proxy');
    await onFollower(`SELECT setval('item_id_seq', 1), setval('cron.runid_seq', 500)`);
    await c.cluster.dev('start', '2', 'proxy');
    await followerHas('SELECT FROM item_id_seq WHERE last_value > 1');
    expect(await onFollower('SELECT last_value FROM cron.runid_seq')).toEqual([{ last_value: '500' }]);
  });
});
