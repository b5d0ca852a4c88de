import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { areEmpty, digestData } from '../../../src/features/comparison/server-digest.ts';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { queryOnce } from '../../support/query-once.ts';

const OBJECTS = `
CREATE TABLE t (id serial PRIMARY KEY, note text NOT NULL CHECK (note <> ''), amount float8 DEFAULT 0.1);
INSERT INTO t (note) VALUES ('one'), (E'two\\nlines');
CREATE TABLE twice AS SELECT 1 AS n FROM generate_series(1, 2);
CREATE VIEW v AS SELECT id FROM t WHERE id > 1;
CREATE FUNCTION f() RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 1';
SELECT lo_from_bytea(5000, 'large')`;

describe('the digest of a server', () => {
  let server: TestPostgres;
  beforeAll(async () => {
    server = await startPostgres();
  });
  afterAll(() => server.stop());

  const addressOf = (one: TestPostgres) => ({ host: '127.0.0.1', port: one.server.port, user: 'postgres' });

  /** Returns the digest of a new database, after running the statements in it. */
  async function digestAfter(sql: string, { on = server, withTypeOids = true } = {}) {
    await queryOnce(on.uri(), 'DROP DATABASE IF EXISTS app (FORCE)');
    await queryOnce(on.uri(), 'CREATE DATABASE app');
    await queryOnce(on.uri('app'), sql);
    const { signal } = new AbortController();
    return digestData(addressOf(on), [{ key: 'app', name: 'app' }], { withTypeOids, signal });
  }

  it('ignores the order of rows, the OIDs of tables and the positions of sequences', async () => {
    const reordered = await digestAfter(`${OBJECTS}; UPDATE t SET id = 1 WHERE id = 1; SELECT nextval('t_id_seq')`);
    expect(reordered).toEqual(await digestAfter(OBJECTS));
  });

  it.each([
    'UPDATE t SET amount = 0.1 + 1e-16 WHERE id = 2',
    'UPDATE twice SET n = 2',
    `SELECT lo_put(5000, 0, 'L')`,
    'ALTER TABLE t ALTER amount SET DEFAULT 2',
    'CREATE OR REPLACE VIEW v AS SELECT id FROM t',
    `CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2'`,
    'CREATE UNIQUE INDEX ON t (note)',
    'GRANT SELECT ON t TO PUBLIC',
  ])('changes with %s', async (change) => {
    expect(await digestAfter(`${OBJECTS}; ${change}`)).not.toEqual(await digestAfter(OBJECTS));
  });

  it('changes with the OID of a type, unless each server may have its own', async () => {
    const type = `CREATE TYPE mood AS ENUM ('good')`;
    expect(await digestAfter(type)).not.toEqual(await digestAfter(type));
    const local = { withTypeOids: false };
    expect(await digestAfter(type, local)).toEqual(await digestAfter(type, local));
  });

  it("runs no function of a table's owner", async () => {
    const digest = digestAfter(`${OBJECTS}; CREATE INDEX ON t ((id + f()));
      CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RAISE ''called''; END'`);
    await expect(digest).resolves.toMatchObject({ isEmpty: false });
  });

  it.each([
    ['SELECT', true],
    ['CREATE SCHEMA s', false],
    ['CREATE UNLOGGED TABLE u ()', false],
    ['SELECT lo_create(0)', false],
  ])('after %s, is empty: %s', async (sql, isEmpty) => {
    expect(await digestAfter(sql)).toMatchObject({ isEmpty });
    expect(await areEmpty(addressOf(server), ['postgres', 'app'])).toBe(isEmpty);
  });

  it.runIf(installedBin !== undefined)('has a part that is equal across major versions', async () => {
    const on = await startPostgres({ bin: installedBin });
    try {
      for (const sql of ['SELECT', OBJECTS])
        expect((await digestAfter(sql, { on })).portable).toBe((await digestAfter(sql)).portable);
    } finally {
      await on.stop();
    }
  });
});
