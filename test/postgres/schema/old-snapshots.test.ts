import { describe, expect, it } from 'vitest';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { useCluster } from '../../support/fixture.ts';

// Each case runs in a schema of its own, for whose name `#` stands.
const SETUP = `CREATE SCHEMA #; CREATE TABLE #.t (id int PRIMARY KEY, n int); CREATE TABLE #.keyless (id int);
  INSERT INTO #.t VALUES (1, 1); CREATE TYPE #.e AS ENUM (); CREATE FUNCTION #.f() RETURNS int RETURN 1`;
const VOLATILE = `CREATE FUNCTION #.g() RETURNS float LANGUAGE sql AS 'SELECT random()'`;
const ADD_KEY = 'ALTER TABLE #.keyless ADD PRIMARY KEY (id)';

/** A concurrent change after the snapshot, and the transaction's own statements. */
const SUCCEEDING = [
  ['ALTER TABLE #.t ALTER id TYPE bigint', 'ALTER TABLE #.t ADD b int'],
  ['ALTER TABLE #.t ALTER n TYPE bigint', 'ALTER TABLE #.t ALTER n TYPE int; CREATE INDEX ON #.t (n)'],
  ['ALTER TABLE #.t ADD a int; UPDATE #.t SET a = 7', 'ALTER TABLE #.t ADD b float DEFAULT random()'],
  ['INSERT INTO #.keyless VALUES (1)', 'ALTER TABLE #.keyless ADD b float DEFAULT random()'],
  [VOLATILE, 'ALTER TABLE #.t ALTER n TYPE float USING #.g()'],
  ['GRANT SELECT ON #.t TO PUBLIC; CREATE TABLE #.u ()', 'GRANT INSERT ON ALL TABLES IN SCHEMA # TO PUBLIC'],
  [ADD_KEY, 'TRUNCATE #.keyless; CREATE TABLE #.u ()'],
  [
    'ALTER FUNCTION #.f STABLE; GRANT USAGE ON TYPE #.e TO pg_monitor; GRANT USAGE ON SCHEMA # TO PUBLIC',
    'ALTER FUNCTION #.f IMMUTABLE; ALTER TYPE #.e RENAME TO d; ALTER SCHEMA # RENAME TO #renamed',
  ],
];

const REFUSED = [
  [ADD_KEY, 'ALTER TABLE #.keyless ALTER id SET DEFAULT 1'],
  [VOLATILE, 'ALTER TABLE #.t ADD b float DEFAULT #.g()'],
  ['CREATE TABLE #.u (id int PRIMARY KEY)', 'ALTER TABLE #.u DROP CONSTRAINT u_pkey'],
  ['CREATE ROLE #', 'DO $$ BEGIN GRANT pg_monitor TO #; END $$'],
];

describe.each(BOTH_VERSIONS)(
  'a transaction whose snapshot is older than a schema change, on $name',
  ({ postgresBin }) => {
    const nodes = useCluster({ nodes: 2, asSuperuser: true, postgresBin });
    let cases = 0;
    const named = (text: string): string => text.replaceAll('#', `case${cases}`);

    /** Returns the transaction's error. */
    async function runAfter(change: string, sql: string): Promise<unknown> {
      cases += 1;
      await nodes.on(2, named(SETUP));
      await nodes.on(1, 'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT');
      await nodes.on(2, named(change));
      const error = await nodes.refusal(1, named(`${sql}; COMMIT`));
      await nodes.on(1, 'ROLLBACK');
      return error;
    }

    it.each(SUCCEEDING)('commits after %s', async (change, sql) => {
      expect(await runAfter(change, sql)).toBeUndefined();
    });

    it.each(REFUSED)('must be retried after %s', async (change, sql) => {
      expect(await runAfter(change, sql)).toMatchObject({ code: '40001' });
      await nodes.on(1, 'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE', named(sql));
    });

    it('allocates the values that it takes from a newer sequence', async () => {
      const take = `INSERT INTO #.keyless SELECT nextval('#.s') FROM generate_series(1, 5000)`;
      expect(await runAfter('CREATE SEQUENCE #.s MAXVALUE 100000', `DO $$ BEGIN ${take}; END $$`)).toBeUndefined();
      await nodes.on(2, named(take));
      expect(await nodes.rows(named('SELECT count(DISTINCT id) FROM #.keyless'))).toEqual([['10000']]);
    });

    it('has left the nodes equal', () => nodes.expectSame());
  },
);
