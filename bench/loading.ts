import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import pg from 'pg';
import { conditions } from './conditions.ts';
import { CpuSnapshot } from './cpu.ts';
import { Interrupts } from './interrupts.ts';
import { median } from './latency.ts';
import { BenchError, Pgbench } from './pgbench.ts';
import { aligned } from './report.ts';
import { SlowNetwork } from './slow-network.ts';
import { startPlain, startProxies } from './targets.ts';
import type { Target } from './targets.ts';

const run = promisify(execFile);

export interface LoadingOptions {
  readonly works: readonly LoadingName[];
  /** The number of rows in the bulk operations. */
  readonly rows: number;
  readonly repeats: number;
  readonly nodes: number;
  /** The milliseconds that are added to each round trip between nodes. */
  readonly slowNetwork?: number;
  /** A directory with another commit of this project, installed and built. */
  readonly versus?: string;
  readonly pgbench?: string;
  readonly postgresBin?: string;
}

/** A bulk operation of one client. */
interface Work {
  readonly what: string;
  /** Setup statements, which are not measured. */
  readonly before: readonly string[];
  /** The operation is either one psql `command`, or a pgbench `script` with its arguments. */
  readonly command?: string;
  readonly script?: { readonly text: string; readonly args: readonly string[] };
  /** Whether another client writes concurrently. The report then shows that client's longest write. */
  readonly besides?: true;
}

const ROW = `SELECT i AS id, i % 1000 AS kind, 'row number ' || i || ' of a table that is being loaded' AS body, i * 0.25 AS price,
  timestamptz '2026-01-01 00:00:00+00' + i * interval '1 second' AS at`;
const TABLE = `CREATE TABLE loaded (id bigint PRIMARY KEY, kind integer, body text, price numeric, at timestamptz)`;
const KEYLESS = `CREATE TABLE keyless (id integer, place point, body json)`;
const DROP = 'DROP TABLE IF EXISTS loaded, keyless';
/** The pause between the concurrent writes, in milliseconds. They should detect blocking without adding load. */
const BESIDE_PAUSE = 200;
const SINGLE_INSERTS = 3400;
const SCHEMA_STATEMENTS = 1000;

const LOADING = {
  copy: ({ rows, file }) => ({
    what: `COPY of ${rows} rows into a table with a primary key`,
    before: [DROP, TABLE],
    command: `\\copy loaded from '${file}'`,
    besides: true,
  }),
  insert: ({ rows }) => ({
    what: `INSERT … SELECT of ${rows} rows`,
    before: [DROP, TABLE],
    besides: true,
    command: `INSERT INTO loaded ${ROW} FROM generate_series(1, ${rows}) i`,
  }),
  update: ({ rows }) => ({
    what: `UPDATE of ${rows} rows by one statement`,
    before: [DROP, TABLE, `INSERT INTO loaded ${ROW} FROM generate_series(1, ${rows}) i`, 'VACUUM ANALYZE loaded'],
    command: 'UPDATE loaded SET kind = kind + 1',
    besides: true,
  }),
  delete: ({ rows }) => ({
    what: `DELETE of ${rows} rows by one statement`,
    before: [DROP, TABLE, `INSERT INTO loaded ${ROW} FROM generate_series(1, ${rows}) i`, 'VACUUM ANALYZE loaded'],
    command: 'DELETE FROM loaded',
    besides: true,
  }),
  script: () => ({
    what: `${SINGLE_INSERTS} INSERTs in one transaction, simple protocol`,
    before: [DROP, TABLE],
    script: { text: inserts(), args: ['-M', 'simple'] },
  }),
  'script-extended': () => ({
    what: `${SINGLE_INSERTS} INSERTs in one transaction, extended protocol`,
    before: [DROP, TABLE],
    script: { text: inserts(), args: ['-M', 'extended'] },
  }),
  schema: () => ({
    what: `${SCHEMA_STATEMENTS} schema statements one after the other`,
    before: ['DROP SCHEMA IF EXISTS many CASCADE', 'CREATE SCHEMA many'],
    script: {
      text: many(SCHEMA_STATEMENTS, (i) => `CREATE TABLE many.t${i} (id int PRIMARY KEY, body text);`),
      args: [],
    },
  }),
  'keyless-update': ({ rows }) => ({
    what: `UPDATE of ${rows / 20} rows of ${rows / 10} in a table without a key`,
    before: [DROP, KEYLESS, fillKeyless(rows / 10)],
    command: `UPDATE keyless SET body = '{"a": 1}' WHERE id % 2 = 0`,
  }),
  'keyless-delete': ({ rows }) => ({
    what: `DELETE of ${rows / 20} rows of ${rows / 10} in a table without a key`,
    before: [DROP, KEYLESS, fillKeyless(rows / 10)],
    command: 'DELETE FROM keyless WHERE id % 2 = 0',
  }),
  'copy-out': ({ rows }) => ({
    what: `COPY of ${rows} rows to the client`,
    before: [DROP, TABLE, `INSERT INTO loaded ${ROW} FROM generate_series(1, ${rows}) i`, 'VACUUM ANALYZE loaded'],
    command: `\\copy loaded to '/dev/null'`,
  }),
  result: ({ rows }) => ({
    what: `SELECT of ${rows} rows`,
    before: [DROP, TABLE, `INSERT INTO loaded ${ROW} FROM generate_series(1, ${rows}) i`, 'VACUUM ANALYZE loaded'],
    script: { text: 'SELECT * FROM loaded;', args: [] },
  }),
} satisfies Record<string, (given: { rows: number; file: string }) => Work>;

export type LoadingName = keyof typeof LOADING;
export const LOADING_NAMES = Object.keys(LOADING) as LoadingName[];

const many = (count: number, statement: (i: number) => string): string =>
  Array.from({ length: count }, (_, i) => `${statement(i)}\n`).join('');

const inserts = (): string =>
  `BEGIN;\n${many(SINGLE_INSERTS, (i) => `INSERT INTO loaded VALUES (${i}, ${i % 7}, 'one row of a script', 1.5, now());`)}COMMIT;\n`;

const fillKeyless = (rows: number): string =>
  `INSERT INTO keyless SELECT i, point(i, i), json_build_object('n', i) FROM generate_series(1, ${rows}) i`;

/** The elapsed time, the processor time of servers and proxies, and the longest concurrent write, all in seconds. */
interface Timing {
  readonly seconds: number;
  readonly processor: number;
  readonly longest: number;
}

/** Measures one client's bulk operations, alternately on plain PostgreSQL and on node 1 of a cluster. */
export async function loading(options: LoadingOptions): Promise<void> {
  const pgbench = await Pgbench.find(options.pgbench);
  const { nodes, postgresBin, rows, repeats } = options;
  const dir = mkdtempSync(join(tmpdir(), 'pgmm-loading-'));
  const started: Target[] = [];
  const network = options.slowNetwork === undefined ? undefined : new SlowNetwork(options.slowNetwork);
  const interrupts = new Interrupts();
  try {
    const plain = await startPlain({ postgresBin });
    started.push(plain);
    const on = conditions(plain.version, pgbench.version);
    const cluster = { nodes, postgresBin, network, env: network && { LD_PRELOAD: network.library } };
    started.push(await startProxies(cluster));
    if (options.versus !== undefined)
      started.push(await startProxies({ ...cluster, main: join(resolve(options.versus), 'dist/main.js') }));
    const file = join(dir, 'rows');
    await psql(plain.ports[0], [
      `\\copy (${ROW.replaceAll('\n', ' ')} FROM generate_series(1, ${rows}) i) to '${file}'`,
    ]);
    for (const target of started)
      await psql(target.ports[0], [
        'CREATE TABLE beside (id int PRIMARY KEY, n int)',
        'INSERT INTO beside VALUES (1, 0)',
      ]);
    console.log(
      `${on.date} UTC, commit ${on.commit}, ${nodes} nodes, PostgreSQL ${on.postgres}, load ${on.load.toFixed(1)}`,
    );
    const table = header(options.versus !== undefined);
    for (const name of options.works) {
      const work: Work = LOADING[name]({ rows, file });
      const rounds: Timing[][] = [];
      for (let i = 0; i < repeats; i++) {
        const round: Timing[] = [];
        for (const target of started) {
          interrupts.check();
          round.push(await measure(target, work, dir));
        }
        rounds.push(round);
        const timings = round.map(({ seconds, processor }) => `${seconds.toFixed(2)} s (${processor.toFixed(2)})`);
        console.log(`  ${name}: ${timings.join(' and ')}`);
      }
      table.push(summary(work, rounds));
    }
    console.log(aligned(table).join('\n'));
  } finally {
    interrupts.end();
    for (const target of started) await target.stop();
    network?.remove();
    rmSync(dir, { recursive: true, force: true });
  }
}

function header(hasOther: boolean): string[][] {
  const compared = ['PostgreSQL', 'cluster', 'ratio'];
  return [
    ['', 'seconds', '', '', 'processor seconds', '', '', 'longest write beside it, s', ''],
    ['work', ...compared, ...compared, 'PostgreSQL', 'cluster'],
  ].map((row, at) => (hasOther ? [...row, ...(at === 0 ? ['other build', ''] : ['seconds', 'ratio to it'])] : row));
}

/** Each round has the timings of the plain server, of the cluster, and of the other build's cluster if there is one. */
function summary(work: Work, rounds: readonly (readonly Timing[])[]): string[] {
  const middle = (value: (round: readonly Timing[]) => number): string => median(rounds.map(value)).toFixed(2);
  const beside = work.besides === true ? [middle(([a]) => a.longest), middle(([, b]) => b.longest)] : ['', ''];
  const compared = (value: (timing: Timing) => number): string[] => [
    ...[middle(([a]) => value(a)), middle(([, b]) => value(b)), middle(([a, b]) => value(b) / value(a))],
  ];
  const other =
    rounds[0].length > 2 ? [middle(([, , c]) => c.seconds), middle(([, b, c]) => b.seconds / c.seconds)] : [];
  return [work.what, ...compared((one) => one.seconds), ...compared((one) => one.processor), ...beside, ...other];
}

async function measure(target: Target, work: Work, dir: string): Promise<Timing> {
  const [port] = target.ports;
  for (const sql of work.before) await psql(port, [sql]);
  await target.drain();
  for (const server of target.servers) await run('psql', ['-X', '-q', '-c', 'CHECKPOINT', server]);
  const beside = work.besides === true ? writeBeside(port) : undefined;
  const before = CpuSnapshot.take();
  const begun = performance.now();
  if (work.script === undefined) {
    await psql(port, [work.command ?? '']);
  } else {
    const file = join(dir, 'script.sql');
    writeFileSync(file, work.script.text);
    const args = [
      '-n',
      '-t',
      '1',
      ...work.script.args,
      '-f',
      file,
      '-h',
      '127.0.0.1',
      '-p',
      String(port),
      '-U',
      'postgres',
    ];
    await run('pgbench', [...args, 'postgres'], { maxBuffer: 64 << 20 });
  }
  const seconds = (performance.now() - begun) / 1000;
  const longest = (await beside?.()) ?? 0;
  const pids = [...target.postgres, ...target.proxies];
  const processor = (CpuSnapshot.take()?.family(pids) ?? NaN) - (before?.family(pids) ?? NaN);
  await target.drain();
  return { seconds, processor, longest };
}

/**
 * Starts a client that updates one row repeatedly. The returned function stops the client, and gives the seconds of its
 * longest update.
 */
function writeBeside(port: number): () => Promise<number> {
  let stopped = false;
  let longest = 0;
  const work = async (): Promise<void> => {
    const client = new pg.Client({ host: '127.0.0.1', port, user: 'postgres', database: 'postgres' });
    await client.connect();
    while (!stopped) {
      const begun = performance.now();
      await client.query('UPDATE beside SET n = n + 1 WHERE id = 1');
      longest = Math.max(longest, (performance.now() - begun) / 1000);
      await sleep(BESIDE_PAUSE);
    }
    await client.end();
  };
  const done = work();
  return async () => {
    stopped = true;
    await done;
    return longest;
  };
}

async function psql(port: number, commands: readonly string[]): Promise<void> {
  const words = commands.flatMap((command) => ['-c', command]);
  try {
    await run('psql', [
      '-X',
      '-q',
      '-v',
      'ON_ERROR_STOP=1',
      '-h',
      '127.0.0.1',
      '-p',
      String(port),
      '-U',
      'postgres',
      ...words,
      'postgres',
    ]);
  } catch (error) {
    throw new BenchError(`psql failed: ${(error as Error).message}`, { cause: error });
  }
}
