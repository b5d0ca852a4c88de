import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { maintenanceCommand } from '../../src/cli/maintenance.ts';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { askStatus } from '../../src/cli/status/ask.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient, CONNECTION_LOST } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 90_000 };
/** The node that is in maintenance. */
const AWAY = 2;

describe('a node in maintenance', () => {
  let cluster: TestCluster;
  /** What the latest command has printed so far. */
  let printed: readonly string[] = [];
  const acknowledged = new Set<string>();
  const writers = { isOver: false, done: [0, 0, 0, 0], running: [] as Promise<void>[] };

  beforeAll(async () => {
    cluster = await (await startCluster({ relays: false })).ready();
    const client = await connect(1);
    await client.query('CREATE TABLE t (id text PRIMARY KEY)');
    await client.end();
    writers.running = [1, 2, 3].map((node) => write(node));
    await waitFor('all nodes take writes', () => writers.done.slice(1).every((count) => count > 3), PATIENCE);
  });
  afterAll(async () => {
    writers.isOver = true;
    await Promise.allSettled(writers.running);
    await cluster.stop();
  });

  async function connect(node: number): Promise<pg.Client> {
    return await openClient({ connectionString: cluster.node(node).uri, query_timeout: 30_000 }, { mayBeLost: true });
  }

  /**
   * Writes in transaction blocks, so that the session has a transaction open most of the time. A client that
   * maintenance disconnects must lose no acknowledged commit.
   */
  async function write(node: number): Promise<void> {
    const client = await connect(node);
    try {
      while (!writers.isOver) {
        const id = `${node}-${writers.done[node]}`;
        await client.query('BEGIN');
        await client.query('INSERT INTO t VALUES ($1)', [id]);
        await client.query('COMMIT');
        acknowledged.add(id);
        writers.done[node]++;
      }
      await client.end();
    } catch (error) {
      if (node !== AWAY) throw error;
      expect((error as Error).message).toMatch(/administrator command|Connection terminated|not queryable/);
    }
  }

  async function maintenance(...words: string[]): Promise<string> {
    const lines: string[] = [];
    printed = lines;
    const { config } = new PlaygroundDirectory(cluster.dir).node(AWAY);
    const command = maintenanceCommand((line) => lines.push(line));
    await command.parseAsync([...words, '--config', config], { from: 'user' });
    return lines.join('\n');
  }

  async function rowsAt(node: number): Promise<Set<string>> {
    const client = await openClient(cluster.node(node).postgresUri);
    const { rows } = await client.query<{ id: string }>('SELECT id FROM t');
    await client.end();
    return new Set(rows.map(({ id }) => id));
  }

  const refused = { code: '57P03', message: 'the database system is not accepting connections' };

  it('lets open transactions finish and refuses new clients', async () => {
    const open = await connect(AWAY);
    await open.query('BEGIN');
    await open.query("INSERT INTO t VALUES ('open')");
    expect(await maintenance('on', '--dry-run')).toContain('would accept no new clients, and end the sessions of 2');
    expect(await isReady(cluster, AWAY)).toBe(true);

    await maintenance('on', '--no-wait');
    await expect(connect(AWAY)).rejects.toMatchObject({
      ...refused,
      hint: expect.stringMatching(/another node: .+ or /) as string,
    });
    const ready = await fetch(new URL('/readyz', cluster.node(AWAY).metrics));
    expect(ready.status).toBe(503);
    expect(await ready.text()).toContain('it is in maintenance since');

    const alone = maintenance('on');
    await open.query("INSERT INTO t VALUES ('open too')");
    await open.query('COMMIT');
    for (const id of ['open', 'open too']) acknowledged.add(id);
    expect(await alone).toContain(`no client is left on node ${AWAY}`);
    await expect(open.query('SELECT 1')).rejects.toThrow(CONNECTION_LOST);
  });

  it("keeps replaying other nodes' writes, and stays in maintenance after a restart of its proxy", async () => {
    const isMember = async (): Promise<boolean> => {
      const status = (await (await fetch(new URL('/status', cluster.node(1).metrics))).json()) as ClusterStatus;
      return status.nodes.some(({ id, state }) => id === AWAY && state === 'member');
    };
    const replays = async (): Promise<void> => {
      const [one, three] = [writers.done[1], writers.done[3]];
      await waitFor('the others write', () => writers.done[1] > one + 5 && writers.done[3] > three + 5, PATIENCE);
      const known = [...acknowledged];
      await waitFor(
        'it has what they wrote',
        async () => {
          const rows = await rowsAt(AWAY);
          return known.every((id) => rows.has(id));
        },
        PATIENCE,
      );
    };
    await replays();
    await cluster.dev('kill', String(AWAY), 'proxy');
    await cluster.dev('start', String(AWAY), 'proxy');
    await waitFor('it is a member again', isMember, PATIENCE);
    await expect(connect(AWAY)).rejects.toMatchObject(refused);
    await replays();
  });

  it('accepts clients again only once it can accept their writes, and loses nothing', async () => {
    await cluster.dev('kill', String(AWAY), 'postgres');
    await waitFor(
      'its proxy misses PostgreSQL',
      async () => (await askStatus(cluster.node(AWAY).metrics)).reasons.length > 1,
    );
    const ended = maintenance('off');
    await waitFor('the command waits', () => printed.some((line) => line.includes('can accept writes')));
    await expect(connect(AWAY)).rejects.toMatchObject(refused);
    await cluster.dev('start', String(AWAY), 'postgres');
    expect(await ended).toContain(`node ${AWAY} accepts clients again`);
    expect(await isReady(cluster, AWAY)).toBe(true);
    expect(await maintenance('off')).toContain(`node ${AWAY} is not in maintenance`);
    writers.running.push(write(AWAY));
    const before = writers.done[AWAY];
    await waitFor('its clients write', () => writers.done[AWAY] > before + 3, PATIENCE);
    writers.isOver = true;
    await Promise.all(writers.running);
    for (const node of [1, 2, 3])
      await waitFor(
        `node ${node} has all, and nothing else`,
        async () => {
          const rows = await rowsAt(node);
          return rows.size === acknowledged.size && [...acknowledged].every((id) => rows.has(id));
        },
        PATIENCE,
      );
  });

  it('keeps a session whose transaction outlasts the maintenance', async () => {
    const open = await connect(AWAY);
    await open.query('BEGIN');
    const drained = expect(maintenance('on')).rejects.toThrow('maintenance was ended meanwhile');
    const isClosing = async (): Promise<boolean> =>
      (await askStatus(cluster.node(AWAY).metrics)).drain?.phase === 'closing';
    await waitFor('sessions are being closed', isClosing, PATIENCE);
    await waitFor('one client is left', () => printed.some((line) => line.endsWith('of 1 client to end')), PATIENCE);
    await maintenance('off');
    await drained;
    await open.query('COMMIT');
    expect((await open.query('SELECT 1')).rowCount).toBe(1);
    await open.end();
  });
});
