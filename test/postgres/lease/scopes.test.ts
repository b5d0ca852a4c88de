import * as fc from 'fast-check';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { Classifier } from '../../../src/sql/classifier.ts';
import { Overlap, overlapOfAll } from '../../../src/sql/core/scopes.ts';
import type { Scope } from '../../../src/sql/core/scopes.ts';
import { NOTHING_KNOWN } from '../../../src/sql/names.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import type { LexicalSettings } from '../../../src/sql/text/reading.ts';
import type { ScopeAnalyzer } from '../../../src/sql/scopes/analyzer.ts';
import { SchemaCopy } from '../../../src/sql/scopes/schema-copy.ts';
import type { LockSchemaChanges } from '../../../src/sql/scopes/schema.ts';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';
import type { TestPostgres } from '../../support/postgres.ts';
import { loadModel, PlainCopy } from '../../support/schema-model.ts';
import { attempt, bindOf, hex, int32s, shown } from '../../support/scopes.ts';
import { RUN_SEED } from '../../support/seed.ts';
import { CASES, MULTIPLIED, SCHEMA } from './scopes-cases.ts';

const UTF8: LexicalSettings = { encoding: 'UTF8', standardStrings: true };
const PAIRS = 800;

const onRowsOf = (table: string): string[] =>
  ['id = #', `id IN (#, '0#')`, 'n = #', 'id = # OR n = #'].flatMap((condition) => [
    `DELETE FROM ${table} WHERE ${condition}`,
    ...['n', 'id'].map((column) => `UPDATE ${table} SET ${column} = # WHERE ${condition}`),
    ...['UPDATE', 'SHARE', 'KEY SHARE'].map((mode) => `SELECT FROM ${table} WHERE ${condition} FOR ${mode}`),
  ]);

const intoTable = (table: string): string[] =>
  ['', 'ON CONFLICT DO NOTHING', 'ON CONFLICT (id) DO UPDATE SET n = #'].map(
    (clause) => `INSERT INTO ${table} (id, n) VALUES (#, #) ${clause}`,
  );

/** Statements on related tables, in groups that are drawn equally often. Each # becomes a number. */
const FAMILIES = [
  [onRowsOf('t'), intoTable('t'), ['SELECT bump(#)', 'CALL remove(#)', 'DELETE FROM v WHERE id = #']],
  [onRowsOf('parts'), onRowsOf('part2'), intoTable('parts')],
  [
    onRowsOf('users'),
    onRowsOf('posts'),
    [
      'INSERT INTO posts VALUES (#0, #)',
      'INSERT INTO likes VALUES (#)',
      'UPDATE posts SET author = # WHERE id = #',
      `UPDATE users SET email = 'e#' WHERE id = #`,
      `INSERT INTO users VALUES (#0, 'e#') ON CONFLICT (email) DO UPDATE SET n = 0`,
    ],
  ],
  [['INSERT INTO pairs VALUES (#, #), (#, #)', 'UPDATE pairs SET b = # WHERE a = #', 'DELETE FROM pairs WHERE b = #']],
];

const pairs = fc.constantFrom(...FAMILIES).chain((groups) => {
  const statement = fc
    .tuple(
      fc.oneof(...groups.map((group) => fc.constantFrom(...group))),
      fc.array(fc.integer({ min: 1, max: 4 }), { minLength: 4, maxLength: 4 }),
    )
    .map(([sql, numbers]) => numbers.reduce((text, number) => text.replace('#', String(number)), sql));
  return fc.tuple(statement, statement);
});

describe.each(BOTH_VERSIONS)('the scopes of statements, on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let client: pg.Client;
  let other: pg.Client;
  let analyzer: ScopeAnalyzer;

  beforeAll(async () => {
    await loadParser();
    server = await startPostgres({ bin, settings: { fsync: 'off', autovacuum: 'off', jit: 'off' } });
    [client, other] = [await server.connect(), await server.connect()];
    await client.query(SCHEMA);
    await installCatalog(client, { nodeId: 1, stride: 16 });
    for (const one of [client, other]) await one.query('SET multimaster.proxy = on');
    const [model, copy] = [await loadModel(client), new SchemaCopy()];
    await copy.update((after) =>
      Promise.resolve(JSON.parse(JSON.stringify(model.lockSchema(after))) as LockSchemaChanges),
    );
    analyzer = copy.analyzer!;
  });
  afterAll(() => server.stop());

  const scopesOf = (sql: string, reading = UTF8): readonly Scope[] =>
    analyzer.scopesOf({ text: Buffer.from(sql) }, reading);

  it.each(CASES.map(([sql, ...scopes]) => [sql.slice(0, 100), sql, scopes] as const))('%s', (_name, sql, scopes) => {
    expect(scopesOf(sql).map(shown).sort()).toEqual(scopes.toSorted());
  });

  it.each<[string, number, string | Buffer | null, string]>([
    ['id = $1', 0, '+07', 't update id=7'],
    ['id = $1', 0, int32s(-7), 't update id=-7'],
    ['id = $1', 20, int32s(1, 0), 't update id=4294967296'],
    ['id = $1', 700, int32s(7), '~t update'],
    ['id = $1::real', 0, int32s(7), '~t update'],
    ['id = $1', 0, null, 'use'],
    ['id = $2', 0, '1', '~t update'],
    ['s = $1', 25, Buffer.from('é'), 't update s=é'],
    ['s = $1', 1042, 'a', '~t update'],
    ['id = ANY ($1)', 0, '{1,NULL,2}', 't update id=1,2'],
    ['id = ANY ($1)', 1007, int32s(1, 1, 23, 3, 1, 4, 5, -1, 4, 6), 't update id=5,6'],
    ['id = ANY ($1)', 1007, int32s(1, 0, 23, -1, 1), 'any'],
  ])('reads the parameter of %s with type %i (%#)', (condition, type, value, scope) => {
    const text = Buffer.from(`DELETE FROM t WHERE ${condition}`);
    const parameterTypes = Buffer.concat([hex('0001'), int32s(type)]);
    expect(analyzer.scopesOf({ text, parameterTypes, bind: bindOf(value) }, UTF8).map(shown)).toEqual([scope]);
  });

  it.each([
    ['INSERT INTO staged VALUES (1)', 'use'],
    ['UPDATE pg_temp.staged SET a = 1', 'use'],
    ['DELETE FROM t USING staged WHERE t.id = 7', 't update id=7'],
    ['DELETE FROM t WHERE id = 7', 't update id=7'],
    ['INSERT INTO public.staged VALUES (1)', 'any'],
    ['INSERT INTO staged TABLE missing', 'any'],
    ['DO $$BEGIN TRUNCATE staged; CREATE INDEX ON staged (a); DROP TABLE staged; END$$', 'use'],
    ['DO $$BEGIN TRUNCATE staged, t; END$$', 'any'],
    ['DO $$BEGIN CREATE TEMP TABLE made (a int) ON COMMIT DROP; INSERT INTO made VALUES (1); END$$', 'use'],
    ['DO $$BEGIN CREATE TEMP TABLE made AS SELECT id FROM t FOR UPDATE; END$$', '~t update'],
    ['DO $$BEGIN CREATE TEMP TABLE made (a int DEFAULT f()); END$$', 'any'],
    ['DO $$BEGIN CREATE TABLE made (a int); END$$', 'any'],
  ])('knows the temporary tables in %s', (sql, scope) => {
    expect(analyzer.scopesOf({ text: Buffer.from(sql) }, UTF8, new Set(['staged', 't'])).map(shown)).toEqual([scope]);
  });

  it('uses the database scope for a truncated Bind message', () => {
    const [text, bind] = [Buffer.from('DELETE FROM t WHERE id = $1'), bindOf('12')];
    for (let end = 0; end < bind.length - 2; end++)
      expect(analyzer.scopesOf({ text, bind: bind.subarray(0, end) }, UTF8).map(shown)).toEqual(['any']);
  });

  it('uses the database scope if a long array is used many times', () => {
    const text = Buffer.from(`DELETE FROM t WHERE id = 0${' OR id = ANY ($1)'.repeat(900)}`);
    expect(analyzer.scopesOf({ text, bind: bindOf(`{0${',1'.repeat(199)}}`) }, UTF8).map(shown)).toEqual(['any']);
  });

  it('uses table scopes if a long list goes through foreign keys', () => {
    const scopes = scopesOf(`UPDATE users SET id = 0, email = '' WHERE id IN (0${',1'.repeat(3400)})`);
    expect(new Set(scopes.map(({ table }) => table))).toEqual(new Set(['users', 'posts']));
  });

  it('leaves a short text with a huge parse tree to another thread', () => {
    expect(new Classifier(() => NOTHING_KNOWN).classify(Buffer.from(MULTIPLIED)).type).toBe('later');
  });

  it('does not confuse a long text with an earlier one in the same buffer', () => {
    const text = Buffer.from('SELECT FROM t'.padEnd(20_000));
    expect(analyzer.scopesOf({ text }, UTF8)).toEqual([]);
    text.write('DELETE');
    expect(analyzer.scopesOf({ text }, UTF8).map(shown)).toEqual(['t update']);
  });

  describe('with tables of one name', () => {
    const deleting = (user: string, table: string, id: number): readonly Scope[] =>
      analyzer.privileges.limit(scopesOf(`DELETE FROM ${table} WHERE id = ${id}`), user);

    it.each(['app', 'postgres'])('does not reveal to another role which key %s locks', (holder) => {
      for (const held of ['secret', 'one.secret'].map((table) => deleting(holder, table, 1))) {
        for (const table of ['secret', 'one.secret', 'two.secret']) {
          const [hit, miss] = [1, 2].map((id) => overlapOfAll(deleting('guest', table, id), held));
          expect(hit, table).toBe(miss);
        }
      }
    });

    it('keeps the values if the tables that a role may write have the same writers', () => {
      expect(deleting('app', 'own', 1).map(shown)).toEqual(['~own update id=1']);
      expect(deleting('guest', 'secret', 1).map(shown)).toEqual(['~secret update =two id=1']);
    });

    it('leaves out no table in a routine, which may run as another role', () => {
      const scopes = analyzer.privileges.limit(scopesOf(`DO 'BEGIN DELETE FROM secret WHERE id = 1; END'`), 'guest');
      expect(scopes).toMatchObject([{ table: 'secret', equalities: [], isWeak: true }]);
    });
  });

  it('uses no string whose meaning depends on a setting', () => {
    const sql = String.raw`DELETE FROM users WHERE email = 'é' AND id = 1; DELETE FROM t WHERE s = 'a\'' AND id = 2`;
    const scopes = scopesOf(sql, { encoding: 'LATIN2', standardStrings: false }).map(shown);
    expect(scopes).toEqual(expect.arrayContaining(['users update id=1', 't update id=2']));
  });

  it('distinguishes long values by a hash', () => {
    const [a, b] = ['a', 'b'].map((last) => scopesOf(`DELETE FROM t WHERE s = '${'x'.repeat(999)}${last}'`));
    expect([overlapOfAll(a, a), overlapOfAll(a, b)]).toEqual([Overlap.certain, Overlap.none]);
    expect(shown(a[0]).length).toBeLessThan(99);
  });

  it('loads the schema while its tables are locked', async () => {
    const before = new PlainCopy(await loadModel(client));
    await client.query(
      `BEGIN; LOCK ${Object.values(before.relations)
        .flatMap((relation) => relation ?? [])
        .filter(({ kind }) => kind !== 'opaque')
        .map(({ schema, name }) => `${schema}.${name}`)
        .join()}`,
    );
    expect(new PlainCopy(await loadModel(other))).toEqual(before);
    await client.query('ROLLBACK');
  });

  /** True if the second statement waits only because its key exists in a row that the first has changed. */
  async function findsOldRow(held: readonly Scope[], second: string): Promise<boolean> {
    const keys = scopesOf(second).filter(({ mode }) => mode === 'key');
    if (!held.some(({ table, mode }) => mode.endsWith('update') && keys.some((key) => key.table === table)))
      return false;
    const alone = await attempt(other, second.replace('ON CONFLICT DO NOTHING', ''));
    await other.query('ROLLBACK');
    return alone === 'violation';
  }

  it('never lets statements with disjoint scopes block each other', async () => {
    let [disjoint, blocked] = [0, 0];
    for (const [first, second] of await fc.sample<[string, string]>(pairs, {
      seed: RUN_SEED,
      numRuns: PAIRS,
      plugins: [fc.unbiased()],
    })) {
      const outcome = (await attempt(client, first)) === 'done' ? await attempt(other, second) : undefined;
      await Promise.all([client.query('ROLLBACK'), other.query('ROLLBACK')]);
      if (outcome === 'blocked') blocked++;
      const held = scopesOf(first);
      if (outcome === undefined || overlapOfAll(scopesOf(second), held) !== Overlap.none) continue;
      disjoint++;
      if (outcome === 'blocked') expect(await findsOldRow(held, second), `${first} blocks ${second}`).toBe(true);
    }
    expect(disjoint).toBeGreaterThan(PAIRS / 4);
    expect(blocked).toBeGreaterThan(PAIRS / 15);
  });
});
