import * as fc from 'fast-check';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { lockedRelations } from '../../../src/catalog/model/locked-relations.ts';
import type { SchemaModel } from '../../../src/catalog/model/schema-model.ts';
import { mayChangeRoles } from '../../../src/replication/decode/role-statements.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { SchemaCopy } from '../../../src/sql/scopes/schema-copy.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { loadModel, loadSafety, PlainCopy } from '../../support/schema-model.ts';
import { RUN_SEED } from '../../support/seed.ts';
import { BASICS, STATEMENTS } from './schema-model-cases.ts';

const ROUNDS = 4;
const STEPS = 40;
/** The number of steps between full reloads. A missed change of a relation is found at every step. */
const STEPS_PER_RELOAD = 8;

const WRITES = ['t0', 't1', 't2', 'p0', 'l1', 'v2'].flatMap((table) => [
  `INSERT INTO ${table} (id) VALUES (1)`,
  `DELETE FROM ${table} WHERE id = f0(1)`,
]);

/** Returns a value as plain data in which no order matters. */
function unordered(value: unknown): unknown {
  if (value instanceof Set || Array.isArray(value))
    return Array.from(value, (one) => JSON.stringify(unordered(one))).sort();
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, field]) => [key, unordered(field)]));
}

/** Returns everything that is computed from a model. The copies are brought up to date first. */
async function resultsOf(model: SchemaModel, plain = new PlainCopy(model), copy = new SchemaCopy()): Promise<unknown> {
  plain.update(model);
  await copy.update((after) => Promise.resolve(model.lockSchema(after)));
  const reading = { encoding: 'UTF8', standardStrings: true };
  return {
    relations: plain.relations,
    routines: plain.routines,
    general: unordered(plain.general),
    safety: unordered(await model.refresh([])),
    sideEffects: unordered(await model.sideEffects()),
    scopes: WRITES.map((sql) => unordered(copy.analyzer!.scopesOf({ text: Buffer.from(sql) }, reading))),
  };
}

describe.each(BOTH_VERSIONS)('the schema model, on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let admin: pg.Client;
  let databases = 0;

  beforeAll(async () => {
    const settings = { fsync: 'off', jit: 'off', autovacuum: 'off', max_prepared_transactions: '2' };
    server = await startPostgres({ bin, settings });
    admin = await server.connect();
    await admin.query('CREATE ROLE r0; CREATE ROLE r1; CREATE ROLE r2');
    await loadParser();
  });
  afterAll(() => server.stop());

  async function newDatabase() {
    const database = `model${++databases}`;
    await admin.query(`CREATE DATABASE ${database}`);
    const [client, control] = [await server.connect({ database }), await server.connect({ database })];
    await client.query('SET search_path = public, s0, s1, s2; SET check_function_bodies = off');
    await client.query(BASICS.flatMap((sql) => ['0', '1', '2'].map((digit) => sql.replaceAll('#', digit))).join(';'));
    const model = await loadModel(control);
    /** Commits a change, and refreshes the model as a proxy does. Returns false if PostgreSQL refuses the change. */
    const change = async (sql: string): Promise<boolean> => {
      try {
        await client.query(`BEGIN; ${sql}; PREPARE TRANSACTION 'change'`);
      } catch (error) {
        if (!(error instanceof pg.DatabaseError) || error.code === '42601') throw error;
        await client.query('ROLLBACK');
        return false;
      }
      const locked = await lockedRelations(control, 'change');
      await client.query(`COMMIT PREPARED 'change'`);
      await model.refresh(mayChangeRoles(Buffer.from(sql)) ? await model.findChanged() : locked!);
      return true;
    };
    return { client, control, model, change };
  }

  it('equals a full reload after random schema changes', async () => {
    const digits = fc.array(fc.nat(2), { minLength: 5, maxLength: 5 });
    const round = fc.array(fc.tuple(fc.constantFrom(...STATEMENTS), digits), { minLength: STEPS, maxLength: STEPS });
    for (const steps of await fc.sample<[string, number[]][]>(round, {
      seed: RUN_SEED,
      numRuns: ROUNDS,
      plugins: [fc.unbiased()],
    })) {
      const { control, model, change } = await newDatabase();
      const [plain, copy] = [new PlainCopy(model), new SchemaCopy()];
      const done: string[] = [];
      for (const [step, [template, numbers]] of steps.entries()) {
        const sql = template.replaceAll('#', () => String(numbers.pop())).replaceAll('%', String(step + 10));
        if (await change(sql)) done.push(sql);
        expect(await model.findChanged(), done.join(';\n')).toEqual([]);
        if ((step + 1) % STEPS_PER_RELOAD !== 0) continue;
        expect(await resultsOf(model, plain, copy), done.join(';\n')).toEqual(
          await resultsOf(await loadModel(control)),
        );
      }
      // Opening a database does not read its sequences.
      expect(unordered(await loadSafety(control))).toEqual(
        unordered({ ...(await model.refresh([])), sequenceNames: undefined }),
      );
      expect(done.length).toBeGreaterThan(STEPS / 4);
    }
  });

  it('sends copies only the relations that a change affects', async () => {
    const { model, change } = await newDatabase();
    const copy = new PlainCopy(model);
    for (const [sql, names] of [
      ['ALTER TABLE t0 ADD n int REFERENCES t1 (c0)', ['t0', 't1']],
      ['ALTER TABLE t0 ADD m int REFERENCES t1 (c0)', ['t0']],
      ['ALTER TABLE t1 RENAME c0 TO n', ['t0', 't1']],
      ['ALTER INDEX t2_pkey RENAME TO n', ['t2']],
      ['ALTER TABLE p0 ADD n int', ['l0', 'p0']],
      ['ALTER TABLE p0 ALTER CONSTRAINT k0 DEFERRABLE', ['l0', 'p0']],
      ['DROP TRIGGER h0 ON p0', ['l0', 'p0']],
      ['ALTER TABLE p0 DROP CONSTRAINT k0', ['l0', 'p0']],
      ['GRANT UPDATE ON t2 TO r0', ['t2']],
      ['DROP OWNED BY r0', ['t2']],
      ['ALTER DOMAIN d2 SET DEFAULT f1(1)', ['t2']],
      ['ALTER FUNCTION f1 VOLATILE', ['t2', 'v1']],
      ['CREATE TABLE s0.x ()', ['x']],
      ['ALTER SCHEMA s0 RENAME TO n', ['x']],
    ] as const) {
      await change(sql);
      expect(copy.update(model).sort(), sql).toEqual(names);
    }
  });

  it('reads no catalog rows of other tables, even if the schema has grown since its queries were planned', async () => {
    const { client, control, model, change } = await newDatabase();
    const rowsRead = async (): Promise<number> => {
      const { rows } = await control.query<{ count: number }>(`
        SELECT sum(pg_stat_get_xact_tuples_returned(c) + pg_stat_get_xact_tuples_fetched(c))::int AS count
        FROM generate_series(1, 9999) c`);
      return rows[0].count;
    };
    const costOfChange = async (): Promise<number> => {
      await control.query('BEGIN');
      const before = await rowsRead();
      await change('ALTER TABLE t0 ADD CHECK (id > 0)');
      const count = (await rowsRead()) - before;
      await control.query('COMMIT');
      return count;
    };
    await costOfChange();
    const small = await costOfChange();
    for (let i = 0; i < 100; i++) {
      await client.query(`CREATE TABLE more${i} (id serial PRIMARY KEY CHECK (id > 0) REFERENCES t1)`);
      // An idle backend would miss invalidation messages, and would then discard its plans.
      await control.query('SELECT');
    }
    await model.refresh(await model.findChanged());
    await costOfChange();
    expect(await costOfChange()).toBeLessThan(small + 100);
  });

  it('loads a new type at once if it has a constraint or a column uses it, and otherwise later', async () => {
    const { control, model, change } = await newDatabase();
    const plain = new PlainCopy(model);
    await change('CREATE DOMAIN a AS int; CREATE TYPE b AS ENUM (); CREATE DOMAIN c AS b; CREATE DOMAIN d AS c');
    await change(`ALTER DOMAIN a ADD CHECK (nextval('q0') > current_setting('app.n')::int)`);
    expect(await model.refresh([])).toMatchObject({
      volatileTypes: new Set(['a']),
      dependsOnSession: { names: ['app.n'] },
    });
    await change('ALTER TABLE t0 ADD n d UNIQUE; ALTER DOMAIN a DROP CONSTRAINT a_check');
    expect(await resultsOf(model, plain)).toEqual(await resultsOf(await loadModel(control)));
    await change(`CREATE DOMAIN unused AS int DEFAULT nextval('q0')`);
    await model.refresh(await model.findChanged());
    expect(await model.sideEffects()).toBeUndefined();
  });

  it('ignores temporary objects', async () => {
    const { client, model } = await newDatabase();
    const before = await model.refresh([]);
    await client.query(`
      CREATE TEMP TABLE x (id serial CHECK (f0(id) > 0)); CREATE TEMP VIEW y AS SELECT nextval('q0');
      CREATE FUNCTION pg_temp.z() RETURNS int RETURN 1; CREATE DOMAIN pg_temp.d AS int`);
    expect(await model.refresh(await model.findChanged())).toBe(before);
  });

  it('has no list of locks for a transaction that is not prepared', async () => {
    expect(await lockedRelations(admin, 'change')).toBeUndefined();
  });

  it('loses no change if a query fails', async () => {
    const { client, control, model } = await newDatabase();
    const plain = new PlainCopy(model);
    await client.query('ALTER FUNCTION f0 VOLATILE; ALTER TABLE t0 ADD CHECK (f0(id) > 0); DROP DOMAIN d1 CASCADE');
    const oids = await model.findChanged();
    const query = control.query.bind(control) as (sql: unknown) => Promise<unknown>;
    let left = 0;
    const failing = (sql: unknown) => (left-- > 0 ? query(sql) : Promise.reject(new Error('injected')));
    const spy = vi.spyOn(control as { query: typeof query }, 'query').mockImplementation(failing);
    for (let allowed = 1; left <= 0; allowed++) {
      left = allowed;
      await Promise.allSettled([model.refresh(oids)]);
    }
    spy.mockRestore();
    expect(await resultsOf(model, plain)).toEqual(await resultsOf(await loadModel(control)));
  });

  it('sends a large schema in pages, and replaces a copy that comes from another model', async () => {
    const { client, control, model } = await newDatabase();
    const copy = new SchemaCopy();
    await resultsOf(model, undefined, copy);
    await client.query(
      `DROP TABLE t0 CASCADE; CREATE TABLE wide (${Array.from({ length: 1000 }, (_, i) => `c${i} int`).join()})`,
    );
    for (let i = 0; i < 11; i++) await client.query(`CREATE TABLE wide${i} (LIKE wide)`);
    const next = await loadModel(control);
    expect(next.lockSchema(undefined).hasMore).toBe(true);
    expect(await resultsOf(next, undefined, copy)).toEqual(await resultsOf(next));
  });
});
