import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../../src/admin/status.ts';
import { DRAFT_SLOT } from '../../../src/replication/slots/slots.ts';
import { cancelOnServer } from '../../../src/session/backend/cancel.ts';
import { useCluster } from '../../support/fixture.ts';
import { findingCodes } from '../../support/findings.ts';
import { isReady } from '../../support/ready.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';

/** A long timeout, because slot creation interrupts its wait to report it only every five seconds. */
const PATIENCE = { timeoutMs: 60_000 };

describe('databases', () => {
  const cluster = useCluster({ asSuperuser: true });

  /** Runs the statements in a database through a node's proxy, and returns the rows of the last one. */
  async function within(node: number, database: string, ...statements: string[]): Promise<unknown[][]> {
    const url = new URL(cluster.cluster.node(node).uri);
    url.pathname = `/${encodeURIComponent(database)}`;
    const client = await openClient(url.href, { mayBeLost: true });
    try {
      await client.query('SET synchronous_commit = remote_apply');
      let rows: unknown[][] = [];
      for (const text of statements) ({ rows } = await client.query<unknown[]>({ text, rowMode: 'array' }));
      return rows;
    } finally {
      await client.end();
    }
  }

  /** Makes a node create the slots of new databases, instead of copying them, until the test ends. */
  async function preventCopies(node: number): Promise<void> {
    const client = await openClient(cluster.cluster.node(node).postgresUri);
    await client.query('SELECT pg_create_physical_replication_slot($1, false, true)', [DRAFT_SLOT]);
  }

  function cancel(client: pg.Client): Promise<void> {
    const { processID, secretKey } = client as unknown as { processID: number; secretKey: number };
    const key = Buffer.alloc(4);
    key.writeInt32BE(secretKey);
    return cancelOnServer({ host: client.host, port: client.port }, processID, key);
  }

  it('are created on one node and written on every one, at once', async () => {
    await cluster.on(1, 'CREATE DATABASE "größe"');
    await within(2, 'größe', 'CREATE TABLE t (id int PRIMARY KEY)', 'INSERT INTO t VALUES (2)');
    expect(await within(3, 'größe', 'INSERT INTO t VALUES (3)', 'SELECT id FROM t ORDER BY id')).toEqual([[2], [3]]);
    expect((await cluster.refusal(2, 'CREATE DATABASE "größe"'))?.code).toBe('42P04');
  });

  it('accept DO blocks that create roles or commit, as the first database does', async () => {
    await within(1, 'größe', 'DO $$ BEGIN CREATE ROLE inside; GRANT CONNECT ON DATABASE "größe" TO inside; END $$');
    expect(await cluster.rows(`SELECT to_regrole('inside')`)).toEqual([['inside']]);
    await within(1, 'größe', 'CREATE TABLE steps (n int)', 'DO $$ BEGIN INSERT INTO steps VALUES (1); COMMIT; END $$');
    expect(await within(2, 'größe', 'TABLE steps')).toEqual([[1]]);
  });

  it('report a failed job as one server would', async () => {
    const run = (...statements: string[]): Promise<unknown[][]> => within(1, 'größe', ...statements);
    await run('SET allow_in_place_tablespaces = on', `CREATE TABLESPACE used LOCATION ''`);
    await run('CREATE TABLE parted (a int) PARTITION BY LIST (a) TABLESPACE used');
    await expect(run('DROP TABLESPACE used')).rejects.toMatchObject({ detail: 'tablespace for table parted' });
    await run('DROP TABLE parted', 'DROP TABLESPACE used');
    await run(
      `CREATE FUNCTION fails(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END'`,
    );
    await expect(run('CREATE INDEX CONCURRENTLY ON t (fails(id))')).rejects.toMatchObject({
      where: expect.stringContaining('fails(integer) line 1 at RAISE') as string,
    });
  });

  it('keep no node from writing while they are created, though its connections to PostgreSQL are ended', async () => {
    await preventCopies(2);
    const direct = await cluster.direct(2);
    const writer = await cluster.connect(2);
    const membership = async () => {
      const response = await fetch(new URL('/status', cluster.cluster.node(1).metrics));
      return ((await response.json()) as ClusterStatus).nodes.map(({ id, epoch }) => ({ id, epoch }));
    };
    try {
      const before = await membership();
      // Creating the new database's replication slots has to wait for this open transaction.
      await writer.query('BEGIN');
      await writer.query('CREATE TABLE meanwhile (id int)');
      const created = cluster.on(1, 'CREATE DATABASE late');
      await waitFor('node 2 waits for the transaction', async () => {
        const { rowCount } = await direct.query(
          `SELECT FROM pg_stat_activity WHERE datname = 'late' AND wait_event_type = 'Lock'`,
        );
        return rowCount === 1;
      });
      const { rows } = await direct.query<{ pid: number }>(
        `SELECT pid, pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'pgmm%' AND datname = 'postgres'`,
      );
      await waitFor('they are ended', async () => {
        const ended = rows.map(({ pid }) => pid);
        return (await direct.query('SELECT FROM pg_stat_activity WHERE pid = ANY ($1)', [ended])).rowCount === 0;
      });
      await cluster.on(2, 'CREATE TABLE at_once (id int)');
      expect(await membership()).toEqual(before);
      await writer.query('COMMIT');
      await created;
      await within(2, 'late', 'CREATE TABLE t (id int)');
      await cluster.on(3, 'DROP DATABASE late');
    } finally {
      await writer.end();
      await direct.end();
    }
  });

  it('cost other databases nothing while idle, and accept writes at once', async () => {
    await cluster.on(1, 'CREATE DATABASE quiet');
    const readers = async (node: number) => {
      const direct = await cluster.direct(node);
      try {
        const { rows } = await direct.query(
          `SELECT FROM pg_stat_activity WHERE datname = 'quiet' AND backend_type = 'walsender'`,
        );
        return rows.length;
      } finally {
        await direct.end();
      }
    };
    await waitFor('no node reads its WAL', async () => (await readers(1)) + (await readers(2)) === 0, PATIENCE);
    await within(1, 'quiet', 'CREATE TABLE t (id int PRIMARY KEY)', 'INSERT INTO t VALUES (1)');
    expect(await readers(1)).toBe(1);
    expect(await within(2, 'quiet', 'INSERT INTO t VALUES (2)', 'SELECT id FROM t ORDER BY id')).toEqual([[1], [2]]);
  });

  it('are dropped on every node, unless a session is connected', async () => {
    const url = new URL(cluster.cluster.node(2).uri);
    url.pathname = `/${encodeURIComponent('größe')}`;
    const user = new pg.Client({ connectionString: url.href });
    const ended = new Promise((resolve) => user.once('error', resolve));
    user.on('error', () => undefined);
    await user.connect();
    const refusal = await cluster.refusal(1, 'DROP DATABASE "größe"');
    expect(refusal).toMatchObject({ code: '55006', message: 'database "größe" is being accessed by other users' });
    expect(refusal?.detail).toContain('There is 1 other session using the database.');
    await cluster.on(3, 'DROP DATABASE "größe" WITH (FORCE)');
    expect(await ended).toMatchObject({ code: '57P01' });
    await expect(within(2, 'größe', 'SELECT')).rejects.toMatchObject({ code: '3D000' });
    expect((await cluster.refusal(1, 'DROP DATABASE "größe"'))?.code).toBe('3D000');
    await cluster.on(1, 'DROP DATABASE IF EXISTS "größe"');
  });

  it('can be dropped while a proxy records a job in them', async () => {
    await cluster.on(1, 'CREATE DATABASE busy');
    await within(1, 'busy', 'CREATE TABLE t (id int)');
    const url = new URL(cluster.cluster.node(1).uri);
    url.pathname = '/busy';
    // The 'error' event can be ignored, because a terminated session also fails its query.
    const [writer, builder] = [1, 1].map(() => new pg.Client(url.href).on('error', () => undefined));
    await Promise.all([writer.connect(), builder.connect()]);
    await writer.query('BEGIN; INSERT INTO t VALUES (1)');
    const built = expect(builder.query('CREATE INDEX CONCURRENTLY ON t (id)')).rejects.toThrow(
      /terminating connection|canceling statement due to user request/,
    );
    const waiting = `SELECT FROM pg_stat_activity WHERE datname = 'busy' AND wait_event_type = 'Lock'`;
    await waitFor('the index waits for the writer', async () => (await cluster.on(1, waiting)).rowCount);
    // The proxy records each cancel request in the database, one at a time, so it is still writing during the DROP.
    for (let round = 0; round < 20; round++) await Promise.all(Array.from({ length: 20 }, () => cancel(builder)));
    await cluster.on(2, 'DROP DATABASE busy WITH (FORCE)');
    await built;
    await cluster.each('SELECT txid_current()');
    expect(await cluster.rows(`SELECT count(*) FROM pg_database WHERE datname = 'busy'`)).toEqual([['0']]);
  });

  it('of one name are created by one of two nodes that try at once', async () => {
    const results = await Promise.all([1, 2].map((node) => cluster.refusal(node, 'CREATE DATABASE race')));
    expect(results.map((refusal) => refusal?.code).sort()).toEqual(['42P04', undefined]);
    await cluster.on(3, 'DROP DATABASE race');
  });

  it('wait for writers if no slot can be copied, and leave nothing when they are cancelled', async () => {
    await preventCopies(1);
    await cluster.on(1, 'CREATE TABLE written (id int PRIMARY KEY)');
    const [writer, creator] = [1, 1].map((node) => new pg.Client(cluster.cluster.node(node).uri));
    await Promise.all([writer.connect(), creator.connect()]);
    const isWaiting = (times: number) => () => {
      const log = readFileSync(join(cluster.cluster.dir, 'node1', 'proxy.log'), 'utf8');
      return log.split('a new database waits for running write transactions to end').length > times;
    };
    const origins = `SELECT count(*)::int FROM pg_replication_origin o WHERE roname LIKE 'pgmm\\_database\\_%'
      AND NOT EXISTS (SELECT FROM pg_database d WHERE starts_with(o.roname, 'pgmm_database_' || d.oid || '_'))`;
    try {
      await writer.query('BEGIN; INSERT INTO written VALUES (1)');
      const cancelled = creator.query('CREATE DATABASE patient').catch((error: unknown) => error);
      await waitFor('the slots to be waited for', isWaiting(1), PATIENCE);
      await cancel(creator);
      expect(await cancelled).toMatchObject({ code: '57014' });
      expect(await cluster.rows(origins)).toEqual([['0']]);

      const created = creator.query('CREATE DATABASE patient');
      await waitFor('the slots to be waited for again', isWaiting(2), PATIENCE);
      await writer.query('COMMIT');
      await created;
      await within(2, 'patient', 'CREATE TABLE t (id int PRIMARY KEY)');
    } finally {
      await Promise.all([writer.end(), creator.end()]);
    }
  });

  it("are copied and renamed with the cluster's objects in them", async () => {
    await cluster.on(1, 'CREATE DATABASE model');
    await within(2, 'model', 'CREATE TABLE t (id serial PRIMARY KEY, x int)', 'INSERT INTO t (x) VALUES (1), (2)');
    await cluster.on(3, 'CREATE DATABASE copy TEMPLATE model');
    await within(1, 'copy', 'INSERT INTO t (x) VALUES (3)');
    await cluster.on(2, 'ALTER DATABASE copy RENAME TO other');
    expect(await within(3, 'other', 'INSERT INTO t (x) VALUES (4)', 'SELECT sum(x)::int FROM t')).toEqual([[10]]);
    expect(await within(1, 'model', 'INSERT INTO t (x) VALUES (5)', 'SELECT sum(x)::int FROM t')).toEqual([[8]]);
    await cluster.on(1, 'ALTER DATABASE other CONNECTION LIMIT 7');
    expect(
      await cluster.rows(`SELECT datname, datconnlimit FROM pg_database WHERE datname IN ('model', 'other')`),
    ).toEqual(expect.arrayContaining([['other', '7']]));
  });

  it('are created and dropped while a node is absent, which then catches up', async () => {
    await cluster.on(1, 'CREATE DATABASE old');
    await within(1, 'old', 'CREATE TABLE t (id int PRIMARY KEY)');
    await cluster.cluster.dev('kill', '3');
    await waitFor('the others go on', async () => (await cluster.refusal(1, 'CREATE TABLE goes_on ()')) === undefined);
    await within(1, 'old', 'INSERT INTO t VALUES (1)');
    await cluster.on(2, 'DROP DATABASE old');
    await cluster.on(1, 'CREATE DATABASE old');
    await within(2, 'old', 'CREATE TABLE t (name text PRIMARY KEY)', `INSERT INTO t VALUES ('new')`);
    await cluster.on(2, 'ALTER DATABASE model RENAME TO pattern');
    await within(2, 'pattern', 'INSERT INTO t (x) VALUES (6)');
    await cluster.cluster.dev('start', '3');
    await waitFor('the node is back', () => isReady(cluster.cluster, 3), { timeoutMs: 60_000 });
    expect(await within(3, 'old', 'SELECT name FROM t')).toEqual([['new']]);
    expect(await within(3, 'pattern', 'SELECT sum(x)::int FROM t')).toEqual([[14]]);
    await cluster.expectSame();
  });

  it('do not wait for transactions in other databases, and survive a crash before a checkpoint', async () => {
    const writer = new pg.Client(cluster.cluster.node(1).uri);
    await writer.connect();
    try {
      await writer.query('BEGIN; INSERT INTO written VALUES (3)');
      await cluster.on(1, `BEGIN; INSERT INTO written VALUES (2); PREPARE TRANSACTION 'open'`);
      await cluster.on(2, 'CREATE DATABASE early');
      await cluster.cluster.dev('kill', '3', 'postgres');
      await cluster.cluster.dev('start', '3', 'postgres');
      await within(1, 'early', 'CREATE TABLE t (id int PRIMARY KEY)', 'INSERT INTO t VALUES (1)');
      await writer.query('COMMIT');
      await cluster.on(1, `COMMIT PREPARED 'open'`);
      await waitFor('the node is back', () => isReady(cluster.cluster, 3), PATIENCE);
      expect(await within(3, 'early', 'INSERT INTO t VALUES (2)', 'SELECT sum(id)::int FROM t')).toEqual([[3]]);
      expect(await findingCodes(cluster.cluster, 3)).not.toContain('bypassed');
      await cluster.expectSame();
    } finally {
      await writer.end();
    }
  });
});
