import { beforeAll, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';
import { AWKWARD, VALUES, WITHOUT_INPUT } from './type-samples.ts';

interface Typed {
  /** The type's name as written in a column definition. */
  readonly type: string;
  readonly values: readonly string[];
}

describe('replay of every type', () => {
  const c = useDatabase();
  let types: Typed[];

  beforeAll(async () => {
    await c.each(
      'CREATE TABLE types_key (id int PRIMARY KEY)',
      `CREATE TYPE mood AS ENUM ('sad', 'it''s "ok", really', 'é')`,
      'CREATE DOMAIN posint AS int CHECK (VALUE > 0)',
      `CREATE DOMAIN shout AS varchar(20) COLLATE "C" DEFAULT 'HEY'`,
      'CREATE TYPE pair AS (a int, "b ""c" text)',
      'CREATE TYPE textrange AS RANGE (subtype = text)',
      'DROP TABLE types_key',
      'CREATE TABLE types_key (id int PRIMARY KEY)',
      'CREATE TABLE types_full (id int)',
    );
    types = await listTypes();
    for (const table of ['types_key', 'types_full']) {
      const columns = types.map(({ type }, i) => `ADD c${i} ${type}`);
      await c.run(`ALTER TABLE ${table} ${columns.join(', ')}`);
    }
  });

  /** Every type that a column can have, and an array of it. */
  async function listTypes(): Promise<Typed[]> {
    const found = await c.rows(`
      SELECT t.typname, format_type(t.oid, -1), format_type(nullif(t.typarray, 0), -1) FROM pg_type t
      JOIN pg_namespace n ON n.oid = t.typnamespace
      WHERE (t.typtype IN ('b', 'r', 'm', 'e', 'd') OR t.typname = 'pair')
        AND NOT EXISTS (SELECT FROM pg_type e WHERE e.typarray = t.oid)
        AND n.nspname IN ('pg_catalog', 'public') ORDER BY t.typname`);
    const list: Typed[] = [];
    for (const [name, type, array] of found as [string, string, string | null][]) {
      if (WITHOUT_INPUT.test(name)) continue;
      const values = (VALUES[name] ?? []).map((value) => `(${value.replace('AWKWARD', AWKWARD)})::${type}`);
      expect(values, `there is a value of type ${name}`).not.toEqual([]);
      list.push({ type, values });
      if (array !== null) list.push({ type: array, values: arrays(values, array) });
    }
    const modified = {
      'varchar(3)[]': [`'{abc,NULL,""}'`],
      'char(7)': [`'abc'`, `''`],
      'bit(5)': [`B'10101'`],
      'varbit(9)': [`B'101'`, `B''`],
      'numeric(10,2)': [`'1.5'`, `'NaN'`],
      'numeric(3,-2)': ['12345'],
      'interval year to month': [`'1-2'`],
      'interval(2)': [`'1.239 s'`],
      'time(0)': [`'04:05:06.789'`],
      'timestamptz(3)': [`'2024-02-29 12:34:56.789012+00'`],
      'float(10)': ['0.1'],
    };
    for (const [type, values] of Object.entries(modified)) {
      list.push({ type, values: values.map((value) => `${value}::${type}`) });
    }
    return list;
  }

  function arrays(values: readonly string[], type: string): string[] {
    const three = [0, 1, 2].map((i) => values[i % values.length]);
    return [
      `ARRAY[${three[0]}, NULL, ${three[1]}]::${type}`,
      `'{}'::${type}`,
      `ARRAY[ARRAY[${three[0]}, ${three[1]}], ARRAY[${three[2]}, ${three[0]}]]::${type}`,
    ];
  }

  /** Returns the n-th value of every type as an SQL list. Types with fewer values wrap around. */
  const values = (n: number): string => types.map((one) => one.values[n % one.values.length]).join(', ');
  const most = (): number => Math.max(...types.map((one) => one.values.length));
  const columns = (): string => types.map((_, i) => `c${i}`).join(', ');

  it('has a sample value of every type that the server has', () => {
    expect(types.length).toBeGreaterThan(150);
  });

  it.each(['types_key', 'types_full'])('carries rows of every type: %s', async (table) => {
    for (let n = 0; n < most(); n++) await c.run(`INSERT INTO ${table} VALUES (${n + 1}, ${values(n)})`);
    await c.run(`INSERT INTO ${table} (id) VALUES (100), (101), (102)`);
    await c.expectSame();
    await c.run(`UPDATE ${table} SET (${columns()}) = ROW(${values(1)}) WHERE id = 100`);
    await c.run(`UPDATE ${table} SET id = id + 1000 WHERE id < 100`);
    await c.run(`UPDATE ${table} SET (${columns()}) = ROW(${types.map(() => 'NULL').join(', ')}) WHERE id = 1001`);
    await c.expectSame();
    expect(await c.rows(`SELECT count(*) FROM ${table}`)).toEqual([[String(most() + 3)]]);
    await c.run(`DELETE FROM ${table} WHERE id > 1000`);
    expect(await c.rows(`SELECT id FROM ${table} ORDER BY id`)).toEqual([['100'], ['101'], ['102']]);
    await c.run(`DELETE FROM ${table}`);
    expect(await c.rows(`SELECT FROM ${table}`)).toEqual([]);
  });

  it('carries rows of every type in one large transaction, which is replayed with COPY', async () => {
    const rows = Array.from({ length: 60 }, (_, n) => `(${n}, ${values(n)})`);
    await c.run(`INSERT INTO types_key VALUES ${rows.join(', ')}`, `INSERT INTO types_full SELECT * FROM types_key`);
    await c.run('UPDATE types_key SET id = id + 1000');
    await c.expectSame();
    await c.run('DELETE FROM types_full', 'TRUNCATE types_key');
    expect(await c.rows('SELECT FROM types_key UNION ALL SELECT FROM types_full')).toEqual([]);
  });

  it('finds rows by a key of every type that can be one', async () => {
    const able = await c.rows(`
      SELECT DISTINCT format_type(t.oid, -1) FROM pg_type t JOIN pg_opclass o ON o.opcdefault AND o.opcmethod = 403
        AND (o.opcintype = t.oid OR o.opcintype = 'anyenum'::regtype AND t.typtype = 'e' OR o.opcintype = 'anyrange'::regtype AND t.typtype = 'r'
          OR o.opcintype = 'anymultirange'::regtype AND t.typtype = 'm' OR o.opcintype = 'record'::regtype AND t.typname = 'pair'
          OR o.opcintype = 'anyarray'::regtype AND t.typcategory = 'A' AND t.typname ~ '^_(text|int4|numeric|mood|daterange)$')`);
    const names = new Set(able.map(([name]) => name));
    const keyed = types.filter(({ type }) => names.has(type));
    expect(keyed.length).toBeGreaterThan(35);
    await c.run(...keyed.map(({ type }, i) => `CREATE TABLE key_${i} (k ${type} PRIMARY KEY, v int)`));
    const each = (sql: (table: string, typed: Typed) => string) => keyed.map((typed, i) => sql(`key_${i}`, typed));
    for (let n = 0; n < most(); n++) {
      const value = ({ values: list }: Typed) => list[n % list.length];
      await c.run(...each((table, typed) => `INSERT INTO ${table} VALUES (${value(typed)}, 1) ON CONFLICT DO NOTHING`));
    }
    await c.run(...each((table) => `UPDATE ${table} SET v = 2`));
    await c.expectSame();
    await c.run(...each((table, { values: [first] }) => `UPDATE ${table} SET v = 3 WHERE k = ${first}`));
    await c.run(...each((table, { values: [first] }) => `DELETE FROM ${table} WHERE k = ${first}`));
    await c.expectSame();
    await c.run(...each((table) => `DELETE FROM ${table}`));
    await c.expectSame();
  });

  it('refuses values of a row type that the transaction has locked, which would keep the decoder waiting for ever', async () => {
    const pair = 'CREATE TYPE own_pair AS (a int, b text)';
    const table = 'CREATE TABLE own_types (id int PRIMARY KEY, p own_pair[])';
    const insert = `INSERT INTO own_types VALUES (1, ARRAY[(1, 'x')::own_pair])`;
    expect(await c.refusal(1, pair, table, insert)).toMatchObject({ code: '0A000', table: 'own_types', column: 'p' });
    await c.run(pair, table, 'INSERT INTO own_types VALUES (0, NULL)');
    await c.run(insert);
    const change = 'ALTER TYPE own_pair ADD ATTRIBUTE c int';
    const update = `UPDATE own_types SET p = ARRAY[(1, 'x', 2)::own_pair]`;
    expect(await c.refusal(2, change, update)).toMatchObject({ code: '0A000' });
    expect(await c.refusal(2, `DO $$ BEGIN ${change}; ${update}; END $$`)).toMatchObject({ code: '0A000' });
    await c.run(change);
    await c.run(update);
    await c.expectSame();
  });
});
