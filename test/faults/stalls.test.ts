import type pg from 'pg';
import { beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { askStatus } from '../../src/cli/status/ask.ts';
import { WITH_WORKERS, type ClusterOptions } from '../support/cluster.ts';
import { useCluster, type Fixture } from '../support/fixture.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { later } from './nemesis.ts';

const NODES = [1, 2, 3];
/** The default timers are scaled up, so that a busy machine does not turn a short stall into a long one. */
const TIMEOUT = 4000;

function useStallingCluster(options: ClusterOptions, settings: object = {}): Fixture {
  const timers = { heartbeat: { timeout: `${TIMEOUT}ms` }, member: { slow_threshold: '2s' } };
  const session = { readmission_timeout: '60s' };
  const c = useCluster({ ...options, defaultTimers: true, settings: { ...timers, session, ...settings } });
  beforeAll(async () => {
    await c.run('CREATE TABLE t (id int PRIMARY KEY, n int)', 'INSERT INTO t VALUES (1, 0), (2, 0)');
    await c.run('CREATE TABLE log (what text)');
  });
  beforeEach(async () => {
    for (const node of NODES) await waitFor(`node ${node} accepts writes`, () => isReady(c.cluster, node));
  });
  return c;
}

async function choose(c: Fixture, role: string): Promise<{ victim: number; other: number }> {
  const { leader } = await askStatus(c.cluster.node(1).metrics);
  const victim = NODES.find((node) => (node === leader) === (role === 'leader'))!;
  return { victim, other: (victim % 3) + 1 };
}

/** Suspends a proxy's main process, and returns a function that resumes it. */
function stall(c: Fixture, node: number): () => void {
  const pid = c.cluster.node(node).pids.proxy!;
  const resume = (): void => void process.kill(pid, 'SIGCONT');
  process.kill(pid, 'SIGSTOP');
  onTestFinished(resume);
  return resume;
}

const increment = async (c: Fixture, node: number): Promise<unknown> =>
  (await c.on(node, 'UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n')).rows[0]['n'];

/** Returns the value, or else the SQLSTATE of the warning or error. */
async function read(client: pg.Client, values?: unknown[]): Promise<unknown> {
  let warning: string | undefined;
  client.once('notice', ({ code }: { code?: string }) => (warning = code));
  return await client.query<{ n: number }>(`SELECT n FROM t WHERE id = ${values ? '$1' : '1'}`, values).then(
    ({ rows }) => warning ?? rows[0].n,
    (error: unknown) => (error as pg.DatabaseError).code,
  );
}

describe.each([
  ['one process', { env: { PGMM_AUTO_WORKERS: '0' } }, 'refuse', '57P03'],
  ['workers', WITH_WORKERS, 'serve', '01000'],
])('a proxy with %s', (_, options, policy, code) => {
  const c = useStallingCluster(options, { reads: { outside_cluster: policy } });

  it.each(['follower', 'leader'])('only delays its clients if it stalls briefly as the %s', async (role) => {
    const { victim, other } = await choose(c, role);
    const epochs = async () => (await askStatus(c.cluster.node(other).metrics)).nodes.map(({ epoch }) => epoch);
    const [before, holder] = [await epochs(), await c.connect(victim)];
    await holder.query('SELECT pg_advisory_lock(1)');
    await holder.query('BEGIN; UPDATE t SET n = n + 1 WHERE id = 2');
    const readers = await c.writers(NODES, (client) => client.query('SELECT n FROM t'));
    const writers = await c.writers(NODES, (client) => client.query(`INSERT INTO log VALUES ('short')`));
    await writers.advance(6);
    const resume = stall(c, victim);
    // This sleep is the injected fault.
    await later(0.7 * TIMEOUT);
    resume();
    await Promise.all([writers.advance(12), readers.advance(12)]);
    expect((await holder.query('COMMIT')).command).toBe('COMMIT');
    expect((await holder.query('SELECT pg_advisory_unlock(1) AS held')).rows).toEqual([{ held: true }]);
    expect(await epochs()).toEqual(before);
  });

  it.each(['follower', 'leader'])('returns no old row in silence after its exclusion as the %s', async (role) => {
    const { victim, other } = await choose(c, role);
    const [simple, extended, inBlock] = await Promise.all(NODES.map(() => c.connect(victim)));
    await inBlock.query('BEGIN READ ONLY');
    const readAll = () => Promise.all([read(simple), read(extended, [1]), read(inBlock)]);
    await readAll();
    const resume = stall(c, victim);
    const current = await increment(c, other);
    const answers = readAll();
    // A round trip gives the statements the time to reach the stalled node.
    await c.on(other, `INSERT INTO log VALUES ('excluded')`);
    resume();
    for (const answer of await answers) expect([current, code]).toContain(answer);
    const metrics = await (await fetch(c.cluster.node(other).metrics)).text();
    expect(metrics).toMatch(new RegExp(`^pgmm_exclusions_total\\{node="${victim}",cause="silent".* [1-9]`, 'm'));
  });

  it('runs a statement and a pipeline again that its exclusion has interrupted', async () => {
    const { victim, other } = await choose(c, 'follower');
    const server = await c.direct(victim);
    await server.query('BEGIN; LOCK log');
    const insert = `INSERT INTO log VALUES ('again')`;
    const written = Promise.all([c.on(victim, insert), c.batch(victim, insert, insert, insert)]);
    const waiting = `SELECT FROM pg_locks WHERE relation = 'log'::regclass AND NOT granted`;
    await waitFor('both are running', async () => (await server.query(waiting)).rowCount === 2);
    const resume = stall(c, victim);
    await server.query('ROLLBACK');
    await increment(c, other);
    resume();
    await written;
    expect(await c.rows(`SELECT count(*) FROM log WHERE what = 'again'`)).toEqual([['4']]);
  });
});

describe('a node that is cut off or distant', () => {
  const c = useStallingCluster(
    { relays: true },
    { session: { readmission_timeout: 'off' }, reads: { outside_cluster: 'serve' } },
  );

  it('commits no transaction that has taken a sequence value meanwhile', async () => {
    await c.on(3, 'CREATE SEQUENCE s', 'CREATE SEQUENCE cached CACHE 20', `CREATE VIEW v AS SELECT nextval('s')`);
    await c.on(3, `CREATE FUNCTION f() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN nextval('s'); END $$`);
    await c.on(3, `SELECT nextval('s'), nextval('cached')`);
    const open = await c.connect(3);
    await c.cluster.dev('partition', '1,2', '3');
    await increment(c, 1);
    await waitFor('node 3 refuses writes', async () => !(await isReady(c.cluster, 3)));
    for (const statements of [
      [`SELECT nextval('s')`],
      [`SELECT nextval('cached')`],
      ['TABLE v'],
      ['SELECT f()'],
      ['SAVEPOINT a', `SELECT nextval('s')`, 'ROLLBACK TO a'],
    ])
      expect((await c.refusal(3, ...statements))?.code, statements.join()).toBe('57P03');
    expect(await c.refusal(3, 'TABLE t', 'TABLE log')).toBeUndefined();
    await open.query(`BEGIN; SELECT nextval('s')`);
    await c.cluster.dev('heal');
    await waitFor('node 3 is back', () => isReady(c.cluster, 3));
    await expect(open.query('COMMIT')).rejects.toMatchObject({ code: '40001' });
    expect(await c.refusal(3, `SELECT nextval('s')`)).toBeUndefined();
  });

  it('has the rows of a notification before another node delivers it', async () => {
    const { victim, other } = await choose(c, 'follower');
    const listeners = await Promise.all(NODES.filter((node) => node !== victim).map((node) => c.connect(node)));
    for (const listener of listeners) await listener.query('LISTEN rows');
    await c.cluster.dev('delay', String(victim), '200');
    const counts = listeners.map(async (listener) => {
      await new Promise((resolve) => listener.once('notification', resolve));
      return (await c.on(victim, `SELECT FROM log WHERE what = 'notified'`)).rowCount;
    });
    await c.on(other, `INSERT INTO log VALUES ('notified')`, 'NOTIFY rows');
    expect(await Promise.all(counts)).toEqual([1, 1]);
  });
});
