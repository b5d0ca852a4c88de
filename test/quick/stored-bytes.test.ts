import * as fc from 'fast-check';
import { beforeAll, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';
import { numberFrom } from '../support/seed.ts';
import { arbitraryValues } from './type-arbitraries.ts';
import { AWKWARD, VALUES, WITHOUT_INPUT } from './type-samples.ts';

/** PostgreSQL's own extensions that define a base type or a domain. */
const EXTENSIONS = 'btree_gist citext cube earthdistance hstore intarray isn lo ltree pg_trgm seg'.split(' ');

const TYPES = `
SELECT t.typname, format_type(t.oid, -1), t.typarray <> 0 FROM pg_type t
WHERE t.typtype IN ('b', 'r', 'm', 'd') AND NOT EXISTS (SELECT FROM pg_type e WHERE e.typarray = t.oid)
  AND t.typnamespace IN ('pg_catalog'::regnamespace, 'public'::regnamespace) ORDER BY t.typname`;

/** The number of rows that one statement inserts. So many are replayed together. */
const ROWS = 20;

const BYTES = 'i.t_attrs[a.attnum]';
/**
 * Since 18.7 and the minor releases of the same day, the header of a row value has the server's LSN at its creation, in
 * place of a type modifier and a ctid. This omits those two fields from an array's only element.
 */
const WITHOUT_LSN = `overlay(overlay(${BYTES} PLACING '' FROM 33 FOR 6) PLACING '' FROM 25 FOR 4)`;

interface Column {
  readonly name: string;
  readonly type: string;
  readonly value: fc.Arbitrary<string>;
}

const arrayOf = ({ name, type, value }: Column): Column => ({
  name: `${name}_array`,
  type: `${type}[]`,
  value: fc
    .tuple(value, value, fc.boolean())
    .map(([a, b, isDeep]) => `${isDeep ? `ARRAY[[${a}], [${b}]]` : `ARRAY[${a}, NULL, ${b}]`}::${type}[]`),
});

describe('the stored bytes of a value', () => {
  const c = useDatabase({ asSuperuser: true });
  const columns: Column[] = [];

  beforeAll(async () => {
    await c.run(...[...EXTENSIONS, 'pageinspect'].map((name) => `CREATE EXTENSION IF NOT EXISTS ${name}`));
    const major = Number((await c.rows(`SELECT current_setting('server_version_num')::int / 10000`))[0][0]);
    const arbitraries = arbitraryValues(major);
    for (const [name, type, hasArray] of (await c.rows(TYPES)) as string[][]) {
      if (WITHOUT_INPUT.test(name)) continue;
      // A row has the name of a relation or a type, whose OID may differ between the nodes.
      const samples = (name in VALUES ? VALUES[name] : []).filter((sample) => !/types_key|mood/.test(sample));
      const sources = [
        ...(samples.length > 0 ? [{ weight: 1, arbitrary: fc.constantFrom(...samples) }] : []),
        ...(arbitraries[name] === undefined ? [] : [{ weight: 4, arbitrary: arbitraries[name] }]),
      ];
      expect(sources, `there are values of type ${name}`).not.toEqual([]);
      const value = fc.oneof(...sources).map((sql) => `(${sql.replace('AWKWARD', AWKWARD)})::${type}`);
      const column = { name: `of_${name}`, type, value };
      columns.push(column, ...(hasArray === 't' ? [arrayOf(column)] : []));
    }
    const definitions = columns.map(({ name, type }) => `${name} ${type}`).join(', ');
    await c.each(
      `CREATE TYPE every AS (${definitions})`,
      'CREATE DOMAIN wrapped AS every[]',
      `CREATE TABLE keyed (id int PRIMARY KEY, ${definitions}) WITH (autovacuum_enabled = off)`,
      'CREATE TABLE keyless (LIKE keyed) WITH (autovacuum_enabled = off)',
      'CREATE TABLE nested (id int PRIMARY KEY, value wrapped) WITH (autovacuum_enabled = off)',
    );
  });

  /** Compares each value as it lies in its page, after detoasting. */
  async function expectSameBytes(table: string): Promise<void> {
    const query = `
      SELECT t.id || ' ' || a.attname AS place, md5(${table === 'nested' ? WITHOUT_LSN : BYTES})
      FROM ${table} t,
        heap_page_item_attrs(get_raw_page('${table}', (t.ctid::text::point)[0]::int), t.tableoid, true) i,
        pg_attribute a
      WHERE i.lp = (t.ctid::text::point)[1] AND a.attrelid = t.tableoid AND a.attnum > 0`;
    const [first, ...others] = await Promise.all(
      [1, 2, 3].map(async (node) => {
        const { rows } = await (await c.direct(node)).query<Record<'place' | 'md5', string>>(query);
        return new Map(rows.map(({ place, md5 }) => [place, md5]));
      }),
    );
    expect(first.size).toBeGreaterThan(0);
    for (const other of others) {
      expect(other.size).toBe(first.size);
      expect([...first].filter(([place, md5]) => other.get(place) !== md5).map(([place]) => place)).toEqual([]);
    }
  }

  it('are the same on all nodes, for every type', async () => {
    expect(columns.length).toBeGreaterThan(180);
    const names = columns.map(({ name }) => name).join(', ');
    const row = fc.tuple(...columns.map(({ value }) => value));
    const rows = (await fc.sample(row, { numRuns: numberFrom('PGMM_FUZZ_RUNS', ROWS) })).map((values) => values.join());
    await c.on(1, `INSERT INTO keyed VALUES ${rows.map((values, id) => `(${id}, ${values})`).join()}`);
    await expectSameBytes('keyed');
    await c.on(2, 'INSERT INTO keyless TABLE keyed');
    // A field that is taken from a table may stay compressed inside the row value, so these are computed again.
    await c.on(3, `INSERT INTO nested VALUES ${rows.map((values, id) => `(${id}, ARRAY[(${values})::every])`).join()}`);
    await c.on(1, `UPDATE keyless SET id = id + 1000`);
    await c.on(2, `UPDATE keyless SET (${names}) = (SELECT ${names} FROM keyed WHERE id = 0) WHERE id = 1001`);
    await c.on(3, `UPDATE keyed SET (${names}) = (SELECT ${names} FROM keyed o WHERE o.id = keyed.id / 2)`);
    for (const table of ['keyed', 'keyless', 'nested']) await expectSameBytes(table);
    await c.expectSame();
  });

  it('are the same for many trees of operators', async () => {
    const trees = columns.filter(({ name }) => name === 'of_jsonpath' || name === 'of_tsquery');
    const rows = await fc.sample(fc.tuple(...trees.map(({ value }) => value)), {
      numRuns: 20 * numberFrom('PGMM_FUZZ_RUNS', ROWS),
    });
    await c.run('CREATE TABLE trees (id int, path jsonpath, query tsquery) WITH (autovacuum_enabled = off)');
    await c.run(`INSERT INTO trees VALUES ${rows.map((values, id) => `(${id}, ${values.join()})`).join()}`);
    await expectSameBytes('trees');
  });

  it("decide whether a value of an extension's type without a binary format is refused", async () => {
    await c.run('CREATE TABLE segments (one seg, many seg[], code issn)');
    for (const values of [`'1.23456789'`, `NULL, '{1.23456789}'`, `NULL, NULL, '1436-4522!'`])
      expect(await c.refusal(1, `INSERT INTO segments VALUES (${values})`)).toMatchObject({ code: '0A000' });
    await c.run(`INSERT INTO segments VALUES ('1.23456789'::seg::text::seg)`);
    await c.expectSame();
  });
});
