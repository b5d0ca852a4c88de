import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { literal } from '../../../src/runtime/sql-text.ts';
import { missingScopes, Overlap, overlapOfAll, type Scope } from '../../../src/sql/core/scopes.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import type { ScopeAnalyzer } from '../../../src/sql/scopes/analyzer.ts';
import { SchemaCopy } from '../../../src/sql/scopes/schema-copy.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { loadModel } from '../../support/schema-model.ts';
import { attempt, bindOf, hex, int32s, shown } from '../../support/scopes.ts';
import { EXAMPLES, KEYS, SCHEMA, type Example } from './scope-values-cases.ts';

const UTF8 = { encoding: 'UTF8', standardStrings: true };

/** A statement, and the scopes of all the ways to send it. */
interface Analyzed {
  readonly sql: string;
  readonly variants: readonly (readonly Scope[])[];
}

describe.each(BOTH_VERSIONS)('the values in scopes, on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let holder: pg.Client;
  let waiter: pg.Client;
  let analyzer: ScopeAnalyzer;

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off', autovacuum: 'off', jit: 'off' } });
    [holder, waiter] = await Promise.all([server.connect(), server.connect(), loadParser()]);
    await holder.query(SCHEMA);
    await installCatalog(holder, { nodeId: 1, stride: 16 });
    for (const one of [holder, waiter])
      await one.query(`SET multimaster.proxy = on; SET DateStyle = DMY; SET TimeZone = 'Europe/Paris'`);
    const [model, copy] = [await loadModel(holder), new SchemaCopy()];
    await copy.update((after) => Promise.resolve(model.lockSchema(after)));
    analyzer = copy.analyzer!;
  });
  afterAll(() => server.stop());

  function bound(sql: string, value: string | Buffer | null = null, type = 0): readonly Scope[] {
    const parameterTypes = Buffer.concat([hex('0001'), int32s(type)]);
    return analyzer.scopesOf({ text: Buffer.from(sql), parameterTypes, bind: bindOf(value) }, UTF8);
  }

  /** Runs every pair of statements whose scopes are disjoint, and expects that neither waits for the other. */
  async function expectNoWaits(statements: readonly Analyzed[]): Promise<void> {
    let disjoint = 0;
    for (const first of statements) {
      expect(await attempt(holder, first.sql)).toBe('done');
      for (const { sql, variants } of statements) {
        if (!variants.some((one) => first.variants.some((held) => overlapOfAll(one, held) === Overlap.none))) continue;
        disjoint++;
        expect.soft(await attempt(waiter, sql), `${sql} after ${first.sql}`).toBe('done');
        await waiter.query('ROLLBACK');
      }
      await holder.query('ROLLBACK');
    }
    expect(disjoint).toBeGreaterThan(statements.length);
  }

  it.each(KEYS.map(([type, send, inputs, key = 'k'], at) => ({ type, send, inputs, key, table: `k${at}` })))(
    'never separates two spellings of $key of type $type',
    async ({ send, inputs, table }) => {
      const insert = (value: string): string => `INSERT INTO ${table} VALUES (${value})`;
      const statements: Analyzed[] = [];
      for (const input of inputs) {
        const sql = insert(literal(input));
        const { rows } = await holder.query<{ bytes: Buffer }>(`SELECT ${send}($1) AS bytes`, [input]);
        const variants = [bound(sql), bound(insert('$1'), input), bound(insert('$1'), rows[0].bytes)];
        if (variants[0][0].isExact) for (const one of variants) expect(one, input).toEqual(variants[0]);
        statements.push({ sql, variants });
      }
      await expectNoWaits(statements);
    },
  );

  it.each(Object.entries(EXAMPLES))('separates only statements that do not wait on %s', async (table, examples) => {
    const analyze = ({ sql, scopes, setting = 'public', role = 'postgres' }: Example): Analyzed => {
      const paths = { isWanted: false, get: () => ({ setting, role }), keep: () => undefined };
      const found = analyzer.scopesOf({ text: Buffer.from(sql) }, UTF8, undefined, paths);
      expect
        .soft(
          found
            .filter((one) => one.table === table)
            .map(shown)
            .join('; '),
          sql,
        )
        .toBe(scopes);
      return {
        sql: `SET ROLE ${role}; SELECT set_config('search_path', '${setting}', true); ${sql}`,
        variants: [found],
      };
    };
    await expectNoWaits(examples.map(analyze));
  });

  it.each<[string, number, string | Buffer, string]>([
    ['$1', 23, int32s(7), 'amounts key(k) k=7'],
    ['$1', 700, '7', '~amounts key(k)'],
    ['$1', 1700, hex('000200000000000000012328'), 'amounts key(k) k=1'],
    ['NULL, $1', 1184, '2020-01-02 03:00Z', '~amounts key(at)'],
    ['NULL, $1, $1::date', 0, '2020-01-02 03:00', '~amounts key(at)'],
  ])('reads the parameter in (%s) as its type %i', (values, type, value, scope) => {
    expect(bound(`INSERT INTO amounts VALUES (${values})`, value, type).map(shown)).toEqual([scope]);
  });

  it('limits the values of a transaction with many long INSERTs', () => {
    const held: Scope[] = [];
    for (let batch = 0; batch < 9; batch++) {
      const rows = Array.from({ length: 1000 }, (_none, at) => `(${1000 * batch + at})`);
      held.push(...missingScopes(held, bound(`INSERT INTO counts VALUES ${rows.join()}`)));
    }
    expect(held.map(({ equalities }) => equalities.length)).toEqual([1, 1, 1, 1, 0]);
  });
});
