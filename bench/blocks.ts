/** Workloads that pgbench cannot run, because their clients differ from each other or count the jobs they receive. */
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { latency } from './latency.ts';
import type { Measurement } from './measure.ts';

export const BLOCK_NAMES = ['beside-slow', 'behind-slow', 'jobs', 'slow-jobs'] as const;
export type BlockName = (typeof BLOCK_NAMES)[number];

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

/** Updates a row, and keeps the transaction open for `ms`. */
const update = (row: number, ms: number): Block => ({
  work: async (client) => {
    await client.query('UPDATE bench_counters SET n = n + 1 WHERE id = $1', [row]);
    if (ms > 0) await sleep(ms);
  },
  pause: 20,
  isTimed: ms === 0,
});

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
  let transactions = 0;

  async function repeat(client: pg.Client, { work, pause, isTimed }: Block, until: number): Promise<void> {
    for (let began = performance.now(); began < until; began = performance.now()) {
      try {
        await client.query('BEGIN');
        await work(client, (job) => jobs.set(job, (jobs.get(job) ?? 0) + 1));
        await client.query('COMMIT');
        transactions += 1;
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
    await Promise.all(clients.map((client, at) => repeat(client, blocks[at], start + 1000 * run.seconds)));
    const tps = (1000 * transactions) / (performance.now() - start);
    const twice = jobs.size === 0 ? undefined : [...jobs.values()].filter((count) => count > 1).length;
    return { tps, transactions, failed: errors.length, latency: latency(times), errors, twice };
  } finally {
    await Promise.all(clients.map((client) => client.end()));
  }
}
