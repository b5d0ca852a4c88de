/** A head start runs no code of a table's owner. That code runs after COMMIT, with the rights of an ordinary replay. */
import type pg from 'pg';
import { beforeAll, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { FLUSH, headStartsOf } from '../../support/head-starts.ts';
import { ORDINARY_ROLE } from '../../support/running-cluster.ts';
import { waitFor } from '../../support/wait-for.ts';

const c = useCluster({ nodes: 2 });

const FILL = `INSERT INTO plain SELECT repeat('x', 1000) FROM generate_series(1, 2000)`;

// The server's log keeps each call, even that of a transaction which is rolled back.
beforeAll(() =>
  c.on(
    1,
    'CREATE TABLE plain (s text)',
    `CREATE FUNCTION traced(name text) RETURNS int IMMUTABLE LANGUAGE plpgsql
      AS $$ BEGIN RAISE LOG 'called % as % ;', name, current_user; RETURN 1; END $$`,
    // This domain does not stop the head start in a table that does not use it.
    'CREATE DOMAIN checked AS text CHECK (traced(VALUE) = 1)',
  ),
);

/** Returns the roles as which node 2 has run the code for a row with this text. */
function callers(name: string): string[] {
  const calls = c.cluster.log(2, 'postgres').matchAll(new RegExp(`called ${name} as (\\S+) ;`, 'g'));
  return [...new Set(calls.map(([, role]) => role))];
}

/** Begins a large transaction that includes `sql`, and waits until node 2 has replayed the rows before that. */
async function withHeadStart(sql: string): Promise<pg.Client> {
  const [batch, server] = [await c.connect(1), await c.direct(1)];
  const before = await headStartsOf(c.cluster, 2);
  await batch.query(`BEGIN; ${FILL}; ${sql}; ${FILL}`);
  await server.query(FLUSH);
  await waitFor('the head start has run', async () => (await headStartsOf(c.cluster, 2)).rows >= before.rows + 2000);
  return batch;
}

it.each([
  ['constraint', 'CREATE TABLE $t (s text CHECK (traced(s) = 1))'],
  ['domain', 'CREATE TABLE $t (s checked)'],
  ['cast', 'CREATE TABLE $t (s text CHECK (s::checked IS NOT NULL))'],
  ['generated', 'CREATE TABLE $t (s text, n int GENERATED ALWAYS AS (traced(s)) STORED)'],
  ['expression', 'CREATE TABLE $t (s text); CREATE INDEX ON $t (traced(s))'],
  ['predicate', 'CREATE TABLE $t (s text); CREATE INDEX ON $t (s) WHERE traced(s) = 1'],
])('runs code only after COMMIT, and as the owner: %s', async (kind, definition) => {
  const table = `with_${kind}`;
  await c.on(1, definition.replaceAll('$t', table));
  const batch = await withHeadStart(`INSERT INTO ${table} VALUES ('${kind}')`);
  expect(callers(kind)).toEqual([]);
  await batch.query('COMMIT');
  expect(callers(kind)).toEqual([ORDINARY_ROLE]);
  await c.expectSame();
});

it('runs code that a table gets during the head start as the owner', async () => {
  await c.on(1, 'CREATE TABLE late (s text)', `INSERT INTO late VALUES ('known to the apply sessions')`);
  const batch = await withHeadStart('SELECT');
  await c.on(1, 'ALTER TABLE late ADD CHECK (traced(s) = 1)');
  await batch.query(`INSERT INTO late VALUES ('late'); ${FILL}`);
  expect(callers('late')).toEqual([]);
  await batch.query('COMMIT');
  expect(callers('late')).toEqual([ORDINARY_ROLE]);
  await c.expectSame();
});
