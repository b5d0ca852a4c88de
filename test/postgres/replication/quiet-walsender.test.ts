import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { ReplicationStream } from '../../../src/replication/decode/replication-stream.ts';
import { Message } from '../../../src/replication/pgoutput/messages.ts';
import { parseLsn, ZERO_LSN } from '../../../src/runtime/ids.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';

const HOUR = 3_600_000;

describe.each(BOTH_VERSIONS)('a quiet walsender, on $name', ({ postgresBin: bin }) => {
  let postgres: TestPostgres;

  beforeAll(async () => {
    postgres = await startPostgres({ bin });
  });
  afterAll(() => postgres.stop());

  /** Starts a walsender in a new database, and writes to another database in many transactions. */
  async function quiet(database: string, encoding: string, statusInterval: number, settings = {}) {
    const neighbor = await postgres.connect();
    await neighbor.query(`CREATE DATABASE ${database} TEMPLATE template0 ENCODING ${encoding} LOCALE 'C'`);
    const client = await postgres.connect({ database });
    await client.query('CREATE TABLE t (i int); CREATE PUBLICATION pgmm FOR ALL TABLES');
    await client.query(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, [database]);
    const { host, port } = postgres;
    const login = { host, port, database, user: 'postgres', applicationName: 'test' };
    const server = await ServerConnection.connect({ ...login, settings, replication: true });
    const seen = { rows: 0, keepalives: 0, position: ZERO_LSN, errors: [] as string[] };
    const stream = new ReplicationStream(server, {
      message: (bytes, at) => void (seen.rows += Number(bytes[at] === Message.insert)),
      keepalive: (position) => void Object.assign(seen, { position, keepalives: seen.keepalives + 1 }),
      confirmed: () => ZERO_LSN,
      closed: ({ sqlstate }) => seen.errors.push(sqlstate),
      isQuiet: true,
    });
    await stream.start(database, { proto_version: '3', publication_names: 'pgmm' }, statusInterval);
    await waitFor('the position is known', () => seen.keepalives > 0);
    stream.sendStatus();
    for (let i = 0; i < 50; i++) await neighbor.query(`SELECT pg_logical_emit_message(true, '', '')`);
    return { client, stream, seen, pid: server.pid };
  }

  it.each(['utf8', 'latin1'])('sends changes at once, and few keepalives, in encoding %s', async (encoding) => {
    const { client, stream, seen } = await quiet(encoding, encoding, HOUR);
    for (let i = 0; i < 20; i++) await client.query('INSERT INTO t SELECT generate_series(1, 500)');
    await waitFor('all rows have arrived', () => seen.rows === 10_000);
    stream.stop();
    expect(seen.errors).toEqual([]);
    expect(seen.keepalives).toBeLessThan(20);
  });

  it.each([
    ['a status update', 100, 1],
    ['much WAL', HOUR, 2_000_000],
  ])('reports its position after %s, without advancing the slot', async (_name, interval, bytes) => {
    const { client, stream, seen, pid } = await quiet(`after_${bytes}`, 'utf8', interval);
    const emit = `SELECT pg_logical_emit_message(true, '', repeat('x', ${bytes})) AS at`;
    const [{ at }] = (await client.query<{ at: string }>(emit)).rows;
    const before = seen.position;
    await waitFor('the position is reported', () => seen.position > before || seen.position >= parseLsn(at));
    const behind = 'SELECT FROM pg_replication_slots WHERE active_pid = $1 AND confirmed_flush_lsn < $2';
    expect((await client.query(behind, [pid, at])).rowCount).toBe(1);
    stream.stop();
  });

  it('does not delay DROP DATABASE if the proxy is frozen', async () => {
    const { client, stream } = await quiet('frozen', 'utf8', HOUR, { wal_sender_timeout: '0' });
    stream.pause();
    await client.query('CREATE DATABASE dropped');
    await client.query('DROP DATABASE dropped');
    stream.stop();
  });

  it('ends by wal_sender_timeout if the proxy is frozen, so that the server can shut down', async () => {
    const { client, stream, pid } = await quiet('expired', 'utf8', HOUR, { wal_sender_timeout: '2s' });
    stream.pause();
    const running = `SELECT FROM pg_stat_replication WHERE pid = ${pid}`;
    await waitFor('the walsender has exited', async () => (await client.query(running)).rowCount === 0);
    stream.stop();
  });

  it('can be terminated', async () => {
    const { client, stream, seen, pid } = await quiet('terminated', 'utf8', HOUR);
    await client.query('SELECT pg_terminate_backend($1)', [pid]);
    await waitFor('the stream has ended', () => seen.errors.length > 0);
    stream.stop();
  });
});
