import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import {
  FILL,
  mayChangeSchema,
  Overlap,
  overlap,
  TABLE_USE,
  VIEW_READ,
  VIEW_REPLACE,
  WHOLE_DATABASE,
  type Scope,
} from '../../../src/sql/core/scopes.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import type { ScopeAnalyzer } from '../../../src/sql/scopes/analyzer.ts';
import { SchemaCopy } from '../../../src/sql/scopes/schema-copy.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { loadModel } from '../../support/schema-model.ts';

const UTF8 = { encoding: 'UTF8', standardStrings: true };
const RUNS_TEXT = `RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN RETURN QUERY EXECUTE q; END'`;
const SCHEMA = `
  CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE log (n int);
  CREATE FUNCTION bump(k int) RETURNS int LANGUAGE sql AS 'UPDATE public.t SET n = 1 WHERE id = k RETURNING n';
  CREATE FUNCTION bumped(log) RETURNS int LANGUAGE sql AS 'SELECT bump($1.n)';
  CREATE MATERIALIZED VIEW m AS TABLE t; CREATE VIEW over_m AS TABLE m;
  CREATE MATERIALIZED VIEW bumping AS SELECT bump(n) FROM log;
  CREATE FUNCTION run(q text) ${RUNS_TEXT}; CREATE FUNCTION search(q text) ${RUNS_TEXT} STABLE;
  CREATE FUNCTION mislabeled(q text) RETURNS void STABLE LANGUAGE plpgsql AS
    $$ BEGIN EXECUTE 'SELECT BUMP (n) ' || q; END $$;
  CREATE FUNCTION rebinds(k int) RETURNS void LANGUAGE plpgsql AS
    $$ BEGIN EXECUTE 'SELECT bump($1)' USING k + 1; END $$`;

const ROWS: Scope = { table: 't', mode: 'no key update', equalities: [], isExact: false };
const execute = (text: string): string => `DO $do$ BEGIN EXECUTE ${text}; END $do$`;
const ANY_TABLE = execute(`format('SELECT %2$I FROM %1$I.t WHERE n %% 2 = %3$L', a, b, c)`);

const CASES: [sql: string, ...scopes: Scope[]][] = [
  ['REFRESH MATERIALIZED VIEW m', VIEW_REPLACE],
  ['REFRESH MATERIALIZED VIEW CONCURRENTLY public.m', FILL],
  ['REFRESH MATERIALIZED VIEW bumping', ROWS, VIEW_REPLACE],
  ['CREATE TABLE copied AS TABLE t', FILL],
  ['CREATE MATERIALIZED VIEW copied AS SELECT bump(n) FROM m', ROWS, FILL],
  ['INSERT INTO log SELECT n FROM over_m', VIEW_READ],
  ['TABLE bumping'],
  ['LOCK t IN ROW EXCLUSIVE MODE', TABLE_USE],
  [execute(`'SELECT n FROM t WHERE id = $1 -- one' INTO x USING y`), TABLE_USE],
  [execute(`$q$SELECT 'é' FROM t JOIN log USING (n) ORDER BY $q$ || quote_ident(c)`), TABLE_USE],
  [execute(`'SELECT $1' USING bump(x)`), ROWS],
  [execute(`format('SELECT bump(%L)', x)`), ROWS],
  [execute(`format('SELECT log.%I FROM log', x)`), ROWS],
  [ANY_TABLE, VIEW_READ],
  [`DO $$ BEGIN FOR r IN EXECUTE 'TABLE t' LOOP NULL; END LOOP; END $$`, TABLE_USE],
  [`DO $$ BEGIN OPEN c FOR EXECUTE 'SELECT bump(n) FROM log'; END $$`, { ...ROWS, isDeferred: true }],
  ['SELECT rebinds(1)', ROWS],
  ...[
    `SELECT run('')`,
    `SELECT search('SELECT bump(1)')`,
    `SELECT mislabeled('')`,
    'REFRESH MATERIALIZED VIEW missing',
    'DO $$ BEGIN REFRESH MATERIALIZED VIEW m; END $$',
    'CREATE TABLE copied AS EXECUTE p',
    'LOCK t IN SHARE UPDATE EXCLUSIVE MODE',
    ...[
      `'TABLE t ' || rest`,
      `'TABLE t; TRUNCATE t'`,
      `'TABLE t FOR SHARE'`,
      `'WITH d AS (DELETE FROM t) SELECT'`,
      `'SELECT '''`,
      `format('TABLE t %s', rest)`,
      `format('SELECT %I(1)', f)`,
      `format('SELECT ''%L''', x)`,
      `format('SELECT /* %I */', x)`,
      `other.format('TABLE t')`,
    ].map(execute),
  ].map((sql): [string, Scope] => [sql, WHOLE_DATABASE]),
];

it('the scope for filling a relation overlaps only schema statements and the readers that it blocks', () => {
  const all = [WHOLE_DATABASE, VIEW_REPLACE, FILL, VIEW_READ, TABLE_USE, ROWS];
  const overlapping = (scope: Scope): Scope[] => all.filter((other) => overlap(scope, other) !== Overlap.none);
  expect(overlapping(VIEW_REPLACE)).toEqual([WHOLE_DATABASE, VIEW_REPLACE, FILL, VIEW_READ]);
  expect(overlapping(FILL)).toEqual([WHOLE_DATABASE, VIEW_REPLACE, FILL]);
  expect(overlapping(VIEW_READ)).toEqual([WHOLE_DATABASE, VIEW_REPLACE]);
  expect(all.filter(mayChangeSchema)).toEqual([WHOLE_DATABASE, VIEW_REPLACE, FILL]);
});

describe.each(BOTH_VERSIONS)('the scopes of relation fills and dynamic reads, on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let client: pg.Client;
  let analyzer: ScopeAnalyzer;

  async function analyze(): Promise<ScopeAnalyzer> {
    const [model, copy] = [await loadModel(client), new SchemaCopy()];
    await copy.update((after) => Promise.resolve(model.lockSchema(after)));
    return copy.analyzer!;
  }
  const scopesOf = (sql: string, by = analyzer): readonly Scope[] => by.scopesOf({ text: Buffer.from(sql) }, UTF8);

  beforeAll(async () => {
    await loadParser();
    server = await startPostgres({ bin, settings: { fsync: 'off', jit: 'off' } });
    client = await server.connect();
    await client.query(SCHEMA);
    await installCatalog(client, { nodeId: 1, stride: 16 });
    analyzer = await analyze();
  });
  afterAll(() => server.stop());

  it.each(CASES)('%s', (sql, ...scopes) => expect(scopesOf(sql)).toEqual(scopes));

  it('finds the reads of materialized views', () => {
    const mayRead = (name: string): boolean => analyzer.mayReadMaterialized(Buffer.from(`TABLE ${name}`), UTF8);
    expect(['t', 'm', 'over_m', 'missing'].filter(mayRead)).toEqual(['m', 'over_m', 'missing']);
  });

  it('finds the calls that must not run twice', async () => {
    const mayRepeat = (by: ScopeAnalyzer, sql: string, bind = '', hasTemporary = false): boolean =>
      by.callsOnlyRepeatable({ text: Buffer.from(sql), bind: Buffer.from(bind) }, UTF8, hasTemporary);
    const dynamic = 'SELECT run($1)';
    expect(mayRepeat(analyzer, dynamic)).toBe(true);
    expect(mayRepeat(analyzer, dynamic, 'SELECT lastval()')).toBe(false);
    expect(mayRepeat(analyzer, 'SELECT pg_temp.f()', '', true)).toBe(false);

    await client.query(`SET session_replication_role = replica;
      CREATE SEQUENCE s; CREATE TABLE line (parent bigint DEFAULT currval('s'));
      CREATE TABLE checked (n bigint CHECK (n <= lastval())); CREATE VIEW rewound AS SELECT setval('s', 1)`);
    expect(mayRepeat(await analyze(), dynamic)).toBe(false);
    await client.query(`CREATE FUNCTION standard() RETURNS bigint BEGIN ATOMIC SELECT lastval(); END;
      CREATE FUNCTION defaulted(n bigint = lastval()) RETURNS bigint RETURN n;
      CREATE FUNCTION long() RETURNS bigint LANGUAGE sql AS 'SELECT lastval() ${' '.repeat(20_000)}';
      CREATE FUNCTION versions() RETURNS SETOF xid LANGUAGE sql AS 'SELECT xmin FROM public.t'`);
    const changed = await analyze();
    const repeatable = ['SELECT bump(1)', 'INSERT INTO line VALUES (1)'];
    const others = [
      'INSERT INTO line DEFAULT VALUES',
      'INSERT INTO checked VALUES (1)',
      ...['rewound', 'standard()', 'defaulted()', 'long()', 'versions()'].map((from) => `SELECT bump(1) FROM ${from}`),
    ];
    expect([...repeatable, ...others].filter((sql) => mayRepeat(changed, sql))).toEqual(repeatable);

    await client.query(`CREATE FUNCTION own_rows() RETURNS SETOF t LANGUAGE sql AS
      'SELECT * FROM public.t WHERE xmin = pg_current_xact_id()::xid'`);
    expect(mayRepeat(await analyze(), repeatable[0])).toBe(false);
    await client.query('DROP FUNCTION own_rows');
  });

  it('includes the locks of event triggers, and of views that an unknown name may mean', async () => {
    await client.query(`SET session_replication_role = replica;
      CREATE VIEW locking AS SELECT bump(n) FROM log;
      CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN UPDATE t SET n = 0; END';
      CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION audit()`);
    const changed = await analyze();
    expect(scopesOf(ANY_TABLE, changed)).toEqual([ROWS, VIEW_READ]);
    expect(scopesOf('REFRESH MATERIALIZED VIEW m', changed)).toEqual([ROWS, VIEW_REPLACE]);
    const withTemporaryView = { has: () => false, isDisabled: true };
    expect(analyzer.scopesOf({ text: Buffer.from(ANY_TABLE) }, UTF8, withTemporaryView)).toEqual([WHOLE_DATABASE]);
  });
});
