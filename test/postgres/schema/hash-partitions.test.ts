import { beforeAll, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { queryOnce } from '../../support/query-once.ts';
import { useCluster } from '../../support/fixture.ts';

const LABELS = `('b', 'd', 'f', 'h', 'j', 'l', 'n', 'p')`;

const hashed = (name: string, type: string, key = 'k'): string[] => [
  `CREATE TABLE ${name} (k ${type}) PARTITION BY HASH (${key})`,
  ...[0, 1, 2].map((n) => `CREATE TABLE ${name}${n} PARTITION OF ${name} FOR VALUES WITH (MODULUS 3, REMAINDER ${n})`),
];

describe.each(BOTH_VERSIONS)('hash partitions on $name', ({ postgresBin }) => {
  const c = useCluster({ postgresBin, relays: false });

  /** `rows` fails unless all nodes give the same result. */
  const labelsOf = (type: string): Promise<(string | null)[][]> =>
    c.rows(`SELECT enumlabel, oid FROM pg_enum WHERE enumtypid = '${type}'::regtype ORDER BY enumsortorder`);

  beforeAll(async () => {
    await c.on(2, 'CREATE TEMP TABLE uses_oids (a text)');
    await c.run(
      `CREATE TYPE e AS ENUM ${LABELS}`,
      'CREATE DOMAIN d AS e; CREATE TYPE c AS (d d); CREATE TYPE r AS RANGE (subtype = e)',
    );
    for (const node of [1, 2, 3]) {
      const sql = `SET session_replication_role = replica; CREATE TYPE older AS ENUM ${LABELS}`;
      await queryOnce(c.cluster.node(node).postgresUri, sql);
    }
    await c.run('CREATE DOMAIN olders AS older[]; CREATE TYPE named AS (r regrole)');
  });

  it.each([
    ['enums', 'e', 'v'],
    ['domains', 'd', 'v'],
    ['arrays', 'e[]', 'ARRAY[v]'],
    ['composites', 'c', 'ROW(v)::c'],
    ['ranges', 'r', 'r(v, NULL)'],
  ])('place %s alike on all nodes', async (name, type, value) => {
    await c.run(...hashed(name, type));
    await c.run(`INSERT INTO ${name} SELECT ${value} FROM unnest(enum_range(NULL::e)) v`);
    expect(await c.rows(`SELECT tableoid::regclass, k FROM ${name} ORDER BY k`)).toHaveLength(8);
  });

  it('accept added labels, which keep their sort order', async () => {
    const add = (rest: string): string => `ALTER TYPE grown ADD VALUE ${rest}`;
    await c.run(`CREATE TYPE grown AS ENUM ${LABELS}`, add(`'q'`), ...hashed('added', 'grown PRIMARY KEY'));
    await c.client(1).query(add(`'a' BEFORE 'b'`));
    await c.run(add(`'t'`), add(`'s' BEFORE 't'`), add(`'?' AFTER 'b'`), `ALTER TYPE grown RENAME VALUE '?' TO 'c'`);
    await c.run('SAVEPOINT s', add(`'undone'`), 'ROLLBACK TO s', `DO $$BEGIN ${add(`'u'`)}; END$$`);
    await c.client(2).query(`BEGIN ISOLATION LEVEL REPEATABLE READ; ${add(`'v'`)}; COMMIT`);
    await c.client(3).query(`BEGIN; ${add(`'w'`)}; PREPARE TRANSACTION 'label'`);
    await c.client(3).query(`COMMIT PREPARED 'label'`);
    const odd = (await labelsOf('grown')).filter(([, oid]) => Number(oid) % 2 === 1);
    expect(odd.map(([label]) => label)).toEqual(['a', 'c', 'v']);
    await c.run('INSERT INTO added SELECT unnest(enum_range(NULL::grown))');
    expect((await c.rows('SELECT k FROM added ORDER BY k')).join('')).toBe('abcdfhjlnpqstuvw');
  });

  it('do not let a transaction use the label that it has added', async () => {
    expect((await c.refusal(1, `ALTER TYPE e ADD VALUE 'z'`, `SELECT 'z'::e`))?.code).toBe('55P04');
  });

  it('keep the OID of a renamed label', async () => {
    await c.run(`CREATE TYPE renamed AS ENUM ('a')`);
    const [[, oid]] = await labelsOf('renamed');
    await c.run(`ALTER TYPE renamed RENAME VALUE 'a' TO 'b'`, `ALTER TYPE renamed ADD VALUE IF NOT EXISTS 'b'`);
    expect(await labelsOf('renamed')).toEqual([['b', oid]]);
  });

  it.each([
    ['older', 'k', 'public.older'],
    ['olders', 'k', 'public.older'],
    ['older[]', '(k[1])', 'public.older'],
    ['regclass', 'k', 'regclass'],
    ['named', 'k', 'regrole'],
  ])('are refused for a column of type %s', async (type, key, reported) => {
    const error = await c.refusal(1, ...hashed('refused', type, key));
    expect(error?.code).toBe('0A000');
    expect(error?.message).toContain(`hash partitioning by type ${reported} is not supported`);
  });

  it('are accepted if the key does not depend on differing OIDs', async () => {
    const list = 'CREATE TABLE listed (k older) PARTITION BY LIST (k)';
    const tables = [list, ...hashed('tested', 'older', '(k IS NULL)'), ...hashed('numbers', 'oid')];
    expect(await c.refusal(1, ...tables)).toBeUndefined();
  });
});
