import { beforeAll, describe, expect, it } from 'vitest';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { loadConfig } from '../../../src/config/load.ts';
import { leave } from '../../../src/proxy/operations/leave.ts';
import { openClient } from '../../support/clients.ts';
import { useCluster } from '../../support/fixture.ts';
import { DEBIAN_BIN, has } from '../../support/programs.ts';
import { queryOnce } from '../../support/query-once.ts';

/** pg_cron starts a job once a minute. */
const NEXT_MINUTE = { timeout: 150_000, interval: 500 };

describe.runIf(has('postgresql-15-cron'))('a job of pg_cron', () => {
  const c = useCluster({
    asSuperuser: true,
    postgresBin: DEBIAN_BIN,
    env: { PGMM_AUTO_WORKERS: '2' },
    serverSettings: [`shared_preload_libraries = 'pg_cron'`, `cron.host = '127.0.0.1'`],
  });
  const rows = async (node: number, sql: string) => (await c.on(node, sql)).rows;

  /** Waits until the nodes' schedulers have ended the jobs in a later minute, and returns that minute's runs. */
  async function nextRuns(nodes: readonly number[], jobs: string): Promise<unknown> {
    const [{ minute }] = await rows(2, `SELECT (date_trunc('minute', now() + '65 s'))::text AS minute`);
    const within = `<@ tstzrange('${String(minute)}', '${String(minute)}'::timestamptz + '1 min')`;
    const open = `SELECT jobid FROM cron.job WHERE jobname ~ '${jobs}'
      EXCEPT SELECT jobid FROM cron.job_run_details WHERE status = 'succeeded' AND end_time ${within}`;
    for (const node of nodes) await expect.poll(() => rows(node, open), NEXT_MINUTE).toEqual([]);
    return await rows(2, `SELECT job, role, count(*)::int FROM run WHERE at ${within} GROUP BY 1, 2 ORDER BY 1`);
  }

  const EACH_ONCE = [
    { job: 'plain', role: 'clerk', count: 1 },
    { job: 'twin', role: 'postgres', count: 2 },
  ];

  beforeAll(() => c.on(1, 'CREATE EXTENSION pg_cron'));

  it("gets a new run ID from its server's sequence after a statement has taken all turns", async () => {
    const servers = await Promise.all([1, 2, 3].map((node) => c.direct(node)));
    const take = async (node: number) =>
      (await servers[node - 1].query<{ id: number }>(`SELECT nextval('cron.runid_seq')::int AS id`)).rows[0].id;
    const ids = [];
    for (const node of [1, 2, 3, 1, 2, 3]) {
      ids.push(await take(node));
      await c.on(node, `DO $$ BEGIN EXECUTE reverse('TCELES'); END $$`);
    }
    expect(ids).toEqual([1, 1, 1, 2, 2, 2]);
  });

  it('runs once, as its role, even if another job has the same command', async () => {
    await c.each(
      'CREATE TABLE run (job text, role text DEFAULT session_user, at timestamptz DEFAULT now())',
      'CREATE ROLE clerk LOGIN',
      'GRANT USAGE ON SCHEMA cron TO clerk',
      'GRANT INSERT ON run TO clerk',
    );
    const schedule = (name: string, command: string) => `SELECT cron.schedule('${name}', '* * * * *', $$${command}$$)`;
    await c.on(2, 'SET LOCAL ROLE clerk', schedule('plain', `INSERT INTO run VALUES ('plain') -- é`));
    for (const node of [1, 3]) await c.on(node, schedule(`twin ${node}`, `INSERT INTO run VALUES ('twin')`));
    await c.on(
      3,
      schedule('single', `INSERT INTO run VALUES ('single', '', 'epoch'); SELECT cron.unschedule('single')`),
    );
    await c.on(3, schedule('long', 'SELECT pg_sleep(600)'));
    expect(await nextRuns([1, 2, 3], 'plain|twin')).toEqual(EACH_ONCE);
    expect(await rows(2, `SELECT count(*)::int FROM run WHERE job = 'single'`)).toEqual([{ count: 1 }]);
  });

  it('does not start while its last run continues', async () => {
    const waiting = `SELECT FROM cron.job_run_details WHERE return_message LIKE 'SKIPPED (still running%'`;
    const skips = async () => (await Promise.all([1, 2, 3].map((node) => rows(node, waiting)))).flat().length;
    await expect.poll(skips, NEXT_MINUTE).toBeGreaterThanOrEqual(2);
    expect(await rows(2, `SELECT FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(600)'`)).toHaveLength(1);
    await c.on(1, `SELECT cron.unschedule('long')`);
    await c.expectSame();
  });

  // On one machine, all schedulers reach one proxy. These clients do what they would do on three.
  it('runs once if each scheduler connects to its own proxy', async () => {
    const command = `INSERT INTO run VALUES ('rare', '', 'epoch')`;
    const [{ minute }] = await rows(1, `SELECT extract(minute FROM now())::int AS minute`);
    await c.on(1, `SELECT cron.schedule('rare', '${Number(minute)} 0 30 2 *', $$${command}$$)`);
    await expect.poll(() => rows(3, `SELECT FROM cron.job WHERE nodename !~ '/pgmm'`)).toEqual([]);
    const start = async (node: number): Promise<string> =>
      (await (await openClient(`${c.cluster.node(node).uri}?application_name=pg_cron`)).query(command)).command;
    expect((await Promise.all([3, 2, 2, 3].map(start))).sort()).toEqual(['INSERT', 'SKIPPED', 'SKIPPED', 'SKIPPED']);
    expect(await start(1)).toBe('SKIPPED');
    await c.on(1, `SELECT cron.unschedule('rare')`);
    expect(await start(3)).toBe('SKIPPED');
    expect(await rows(2, `SELECT FROM run WHERE job = 'rare'`)).toHaveLength(1);
  });

  it('does not affect another client with its application_name', async () => {
    const client = await openClient(`${c.cluster.node(2).uri}?application_name=pg_cron`);
    expect((await client.query('SELECT 1 AS n')).rows).toEqual([{ n: 1 }]);
  });

  it('runs once after the failure of the node that ran it', async () => {
    await c.cluster.dev('kill', '1');
    const ports = 'SELECT DISTINCT nodeport::text FROM cron.job';
    await expect.poll(() => rows(3, ports)).toEqual([{ nodeport: new URL(c.cluster.node(2).uri).port }]);
    expect(await nextRuns([2, 3], 'plain|twin')).toEqual(EACH_ONCE);
  });

  it('connects to its server again after pgmm leave', async () => {
    await c.cluster.dev('kill', '3', 'proxy');
    await leave(loadConfig(new PlaygroundDirectory(c.cluster.dir).node(3).config), { removed: true });
    const { postgresUri, postgresPort } = c.cluster.node(3);
    expect(await queryOnce(postgresUri, 'SELECT DISTINCT nodename, nodeport FROM cron.job')).toEqual([
      { nodename: '127.0.0.1', nodeport: postgresPort },
    ]);
  });
});
