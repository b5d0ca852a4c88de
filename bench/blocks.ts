/** Workloads that pgbench cannot run, because their clients differ from each other or count the jobs they receive. */
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { latency } from './latency.ts';
import type { Measurement } from './measure.ts';

export const BLOCK_NAMES = [
  'beside-slow',
  'behind-slow',
  'jobs',
  'slow-jobs',
  'counter-trigger',
  'sign-ups',
  'many-workers',
] as const;
export type BlockName = (typeof BLOCK_NAMES)[number];

/** The tables of `counter-trigger` and `sign-ups`. */
export const BLOCK_TABLES = `
  CREATE TABLE bench_posts (id integer PRIMARY KEY, n integer NOT NULL, title text);
  INSERT INTO bench_posts SELECT generate_series(1, 100), 0;
  CREATE TABLE bench_comments (id bigserial PRIMARY KEY, post integer NOT NULL REFERENCES bench_posts);
  CREATE FUNCTION bench_count() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN UPDATE bench_posts SET n = n + 1 WHERE id = NEW.post; RETURN NULL; END';
  CREATE TRIGGER count AFTER INSERT ON bench_comments FOR EACH ROW EXECUTE FUNCTION bench_count();
  CREATE TABLE bench_users (id bigserial PRIMARY KEY, mail text NOT NULL);
  CREATE UNIQUE INDEX ON bench_users (lower(mail))`;

export interface BlockRun {
  /** The clients are assigned to these ports round-robin. */
  readonly ports: readonly number[];
  /** The number of workers of `jobs`. The other workloads have fixed numbers of clients. */
  readonly clients: number;
  readonly seconds: number;
  /** Parameters of the sessions, as in PGOPTIONS. */
  readonly options?: string | undefined;
}

export interface BlockResult extends Pick<Measurement, 'tps' | 'transactions' | 'failed' | 'latency' | 'errors'> {
  /** The number of jobs that were handed out more than once; undefined if the workload does not count them. */
  readonly twice?: number | undefined;
  /** The commits through each port, which show whether a node starves. */
  readonly byNode?: readonly number[];
}

/** The transaction that one client repeats. */
interface Block {
  /** Runs between BEGIN and COMMIT. `onJob` takes the name of a job as soon as the client has it. */
  readonly work: (client: pg.Client, onJob: (job: string) => void) => Promise<void>;
  /** Milliseconds between two transactions. */
  readonly pause: number;
  /** Whether the transaction counts toward the reported latency. */
  readonly isTimed: boolean;
}

/** Runs a statement with one parameter, and keeps the transaction open for `ms`. */
const write = (sql: string, parameter: () => number | string, ms: number): Block => ({
  work: async (client) => {
    await client.query(sql, [parameter()]);
    if (ms > 0) await sleep(ms);
  },
  pause: 20,
  isTimed: ms === 0,
});

const update = (row: number, ms: number): Block =>
  write('UPDATE bench_counters SET n = n + 1 WHERE id = $1', () => row, ms);
const edit = (post: number, ms: number): Block =>
  write("UPDATE bench_posts SET title = 'edited' WHERE id = $1", () => post, ms);
const comment = (post: number): Block => write('INSERT INTO bench_comments (post) VALUES ($1)', () => post, 0);
const signUp = (ms: number): Block =>
  write('INSERT INTO bench_users (mail) VALUES ($1)', () => `${randomUUID()}@Example.com`, ms);

/** A finished job returns to the end of the queue as a new one, so its name includes the time at which it was due. */
const worker = (ms: number): Block => ({
  work: async (client, onJob) => {
    const { rows } = await client.query<{ id: number; since: string }>(
      'SELECT id, due::text AS since FROM bench_jobs ORDER BY due LIMIT 1 FOR UPDATE SKIP LOCKED',
    );
    if (rows.length === 0) throw new Error('the queue handed out no job, although it is never empty');
    const [{ id, since }] = rows;
    onJob(`${id} ${since}`);
    if (ms > 0) await sleep(ms);
    await client.query('UPDATE bench_jobs SET due = now() WHERE id = $1', [id]);
  },
  pause: 0,
  isTimed: true,
});

const BLOCKS: Readonly<Record<BlockName, (clients: number) => Block[]>> = {
  'beside-slow': () => [1, 2, 3, 4, 5, 6, 7, 8, 9].map((row) => update(row, row <= 3 ? 300 : 0)),
  // With three ports, each row has one client on every node.
  'behind-slow': () => [1, 2, 3, 2, 3, 1, 3, 1, 2].map((row, at) => update(row, at < 3 ? 1500 : 0)),
  jobs: (clients) => Array.from({ length: clients }, () => worker(0)),
  'slow-jobs': () => Array.from({ length: 6 }, () => worker(500)),
  // Post 1 is locked, and a comment on every node waits for it in the trigger. The timed clients write other posts.
  'counter-trigger': () => [
    edit(1, 1500),
    ...[1, 1, 1].map((post) => ({ ...comment(post), isTimed: false })),
    ...[2, 3, 4].map((post) => edit(post, 0)),
    ...[5, 6, 7].map(comment),
  ],
  'sign-ups': () => [300, 300, 300, 0, 0, 0, 0, 0, 0].map(signUp),
  'many-workers': () => Array.from({ length: 102 }, () => worker(500)),
};

export const isBlockName = (name: string): name is BlockName => Object.hasOwn(BLOCKS, name);

export async function measureBlocks(name: BlockName, run: BlockRun): Promise<BlockResult> {
  const { ports, options } = run;
  const blocks = BLOCKS[name](run.clients);
  const connection = { host: '127.0.0.1', user: 'postgres', database: 'postgres', options };
  const clients = blocks.map((_, at) => new pg.Client({ ...connection, port: ports[at % ports.length] }));
  const times: number[] = [];
  const errors: string[] = [];
  const jobs = new Map<string, number>();
  const byNode = ports.map(() => 0);

  async function repeat(client: pg.Client, at: number, until: number): Promise<void> {
    const { work, pause, isTimed } = blocks[at];
    for (let began = performance.now(); began < until; began = performance.now()) {
      try {
        await client.query('BEGIN');
        await work(client, (job) => jobs.set(job, (jobs.get(job) ?? 0) + 1));
        await client.query('COMMIT');
        byNode[at % ports.length] += 1;
        if (isTimed) times.push(performance.now() - began);
      } catch (error) {
        errors.push(error instanceof Error ? error.message : String(error));
        await client.query('ROLLBACK');
      }
      if (pause > 0) await sleep(pause);
    }
  }

  try {
    await Promise.all(clients.map((client) => client.on('error', ({ message }) => errors.push(message)).connect()));
    const start = performance.now();
    await Promise.all(clients.map((client, at) => repeat(client, at, start + 1000 * run.seconds)));
    const transactions = byNode.reduce((sum, count) => sum + count);
    const tps = (1000 * transactions) / (performance.now() - start);
    const twice = jobs.size === 0 ? undefined : [...jobs.values()].filter((count) => count > 1).length;
    return { tps, transactions, failed: errors.length, latency: latency(times), errors, twice, byNode };
  } finally {
    await Promise.all(clients.map((client) => client.end()));
  }
}
