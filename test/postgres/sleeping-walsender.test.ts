import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { ServerConnection } from '../../src/postgres/connection.ts';
import { ReplicationStream } from '../../src/replication/decode/replication-stream.ts';
import { Message } from '../../src/replication/pgoutput/messages.ts';
import { ZERO_LSN } from '../../src/runtime/ids.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../support/postgres.ts';
import { waitFor } from '../support/wait-for.ts';

const HOUR = 3_600_000;

describe.each(BOTH_VERSIONS)('a walsender that may sleep, on $name', ({ postgresBin: bin }) => {
  let postgres: TestPostgres;

  beforeAll(async () => {
    postgres = await startPostgres({ bin });
  });
  afterAll(() => postgres.stop());

  /** Starts a walsender in a new database, and writes to another database until the walsender sleeps. */
  async function sleeping(database: string, encoding: string, statusInterval: number) {
    const neighbor = await postgres.connect();
    await neighbor.query(`CREATE DATABASE ${database} TEMPLATE template0 ENCODING ${encoding} LOCALE 'C'`);
    const client = await postgres.connect({ database });
    await client.query('CREATE TABLE t (i int); CREATE PUBLICATION pgmm FOR ALL TABLES');
    await client.query(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, [database]);
    const { host, port } = postgres;
    const login = { host, port, database, user: 'postgres', applicationName: 'test' };
    const server = await ServerConnection.connect({ ...login, replication: true });
    const seen = { rows: 0, errors: [] as string[] };
    const stream = new ReplicationStream(server, {
      message: (bytes, at) => void (seen.rows += Number(bytes[at] === Message.insert)),
      keepalive: () => undefined,
      confirmed: () => ZERO_LSN,
      closed: ({ sqlstate }) => seen.errors.push(sqlstate),
      maySleep: () => true,
    });
    await stream.start(database, { proto_version: '3', publication_names: 'pgmm' }, statusInterval);
    await waitFor('the walsender sleeps', async () => {
      await neighbor.query(`SELECT pg_logical_emit_message(true, '', '')`);
      const asleep = `SELECT FROM pg_stat_activity WHERE pid = ${server.pid} AND wait_event = 'ClientRead'`;
      return (await neighbor.query(asleep)).rowCount === 1;
    });
    return { client, stream, seen, pid: server.pid };
  }

  it.each(['utf8', 'latin1'])('sends its whole backlog when it is woken, in encoding %s', async (encoding) => {
    const { client, stream, seen } = await sleeping(encoding, encoding, HOUR);
    for (let i = 0; i < 20; i++) await client.query('INSERT INTO t SELECT generate_series(1, 500)');
    expect(seen.rows).toBe(0);
    stream.wake();
    await waitFor('all rows have arrived', () => seen.rows === 10_000);
    stream.stop();
    expect(seen.errors).toEqual([]);
  });

  it('continues at the next status update', async () => {
    const { client, stream, seen } = await sleeping('periodic', 'utf8', 1000);
    await client.query('INSERT INTO t VALUES (1)');
    await waitFor('the row has arrived', () => seen.rows === 1);
    stream.stop();
  });

  it('can be terminated', async () => {
    const { client, stream, seen, pid } = await sleeping('terminated', 'utf8', HOUR);
    await client.query('SELECT pg_terminate_backend($1)', [pid]);
    await waitFor('the stream has ended', () => seen.errors.length > 0);
    stream.stop();
  });
});
