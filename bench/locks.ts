import { monitorEventLoopDelay } from 'node:perf_hooks';
import type pg from 'pg';
import { createCatalog } from '../src/catalog/install.ts';
import { ServerConnection } from '../src/postgres/connection.ts';
import { LockSurvey, type SurveyTarget } from '../src/replication/row-locks/lock-survey.ts';
import { parseLsn, type Lsn } from '../src/runtime/ids.ts';
import { startPostgres } from '../test/support/postgres.ts';
import { PLAIN_SETTINGS } from './targets.ts';

const lockRows = (rows: number): string => `SELECT count(*) FROM (SELECT FROM t WHERE id <= ${rows} FOR UPDATE) l`;

/** Updates one row many times. Uses the ctid, because PostgreSQL takes quadratic time to find such a row by its key. */
const updateRow = (times: number): string => `DO $$ DECLARE at tid; BEGIN
  SELECT ctid INTO at FROM t WHERE id = 1 FOR UPDATE;
  FOR i IN 1..${times} LOOP UPDATE t SET n = i WHERE ctid = at RETURNING ctid INTO at; END LOOP; END $$`;

const WORKS = [
  ['One row updated 10,000 times', updateRow(10_000)],
  ['One row updated 100,000 times', updateRow(100_000)],
  ['100,000 rows FOR UPDATE', lockRows(100_000)],
  ['1,000,000 rows FOR UPDATE', lockRows(1_000_000)],
];

/** Measures how this process lists the locks of large prepared transactions on one server. */
export async function locks(postgresBin: string | undefined): Promise<void> {
  const server = await startPostgres({ settings: PLAIN_SETTINGS, bin: postgresBin });
  try {
    const client = await server.connect();
    await createCatalog(client);
    await client.query(
      'CREATE TABLE t AS SELECT generate_series(1, 1000000) id, 0 n; ALTER TABLE t ADD PRIMARY KEY (id)',
    );
    await client.query("SELECT pg_create_physical_replication_slot('live', true)");
    const { host, port } = server;
    const connection = await ServerConnection.connect({
      host,
      port,
      user: 'postgres',
      database: 'postgres',
      applicationName: 'survey',
    });
    const survey = await LockSurvey.open(connection, 'live');
    console.log(
      '| Transaction | Time | Processor time | Longest pause | Added memory |\n| --- | --- | --- | --- | --- |',
    );
    for (const [name, sql] of WORKS) {
      const question = await prepare(client, sql);
      console.log(`| ${name} | ${await measure(() => survey.findLocks(question))} |`);
      await client.query("ROLLBACK PREPARED 'measured'");
    }
    connection.end();
  } finally {
    await server.stop();
  }
}

async function prepare(client: pg.Client, sql: string): Promise<SurveyTarget> {
  const position = async (): Promise<Lsn> =>
    parseLsn((await client.query<{ at: string }>('SELECT pg_current_wal_flush_lsn() AS at')).rows[0].at);
  const from = await position();
  await client.query(`BEGIN; ${sql}; PREPARE TRANSACTION 'measured'`);
  const { rows } = await client.query<{ transaction: string }>('TABLE pg_prepared_xacts');
  return { xid: Number(rows[0].transaction), from, to: await position() };
}

/** Memory is the peak of the heap and of buffers, including garbage. */
async function measure(work: () => Promise<unknown>): Promise<string> {
  const used = ({ heapUsed, external } = process.memoryUsage()): number => heapUsed + external;
  const before = { memory: used(), time: performance.now(), cpu: process.cpuUsage() };
  let peak = before.memory;
  const sampler = setInterval(() => (peak = Math.max(peak, used())), 10);
  const pauses = monitorEventLoopDelay({ resolution: 5 });
  pauses.enable();
  await work().finally(() => clearInterval(sampler));
  pauses.disable();
  const { user, system } = process.cpuUsage(before.cpu);
  const times = [performance.now() - before.time, (user + system) / 1000, pauses.max / 1e6];
  return [...times.map((ms) => `${ms.toFixed(0)} ms`), `${((peak - before.memory) / 1e6).toFixed(0)} MB`].join(' | ');
}
