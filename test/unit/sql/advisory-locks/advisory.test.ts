import { beforeAll, describe, expect, it } from 'vitest';
import {
  keysSql,
  LOCK_FUNCTIONS,
  NOTHING_HIDDEN,
  withDenials,
  withoutCalls,
} from '../../../../src/sql/advisory-locks/advisory.ts';
import { classify } from '../../../../src/sql/classify.ts';
import { Classifier } from '../../../../src/sql/classifier.ts';
import type { LockStatement } from '../../../../src/sql/kinds.ts';
import { loadParser } from '../../../../src/sql/text/parser.ts';

beforeAll(loadParser);

const HIDDEN = {
  functions: new Set(['takes']),
  relations: new Set(['locking_view']),
  fires: false,
};

function kindOf(sql: string) {
  const [statement] = classify(sql, HIDDEN) ?? [];
  return statement.kind;
}

function read(sql: string): LockStatement {
  const kind = kindOf(sql);
  if (kind.type !== 'lock') throw new Error(`${sql} is ${kind.type}`);
  return kind.locks;
}

describe('advisory lock calls', () => {
  it.each([
    ['SELECT pg_advisory_lock(5)', 'lock', false, false, ['5']],
    ['select PG_CATALOG.pg_try_advisory_xact_lock_shared( $1 , -2 ) as got', 'try', true, true, ['$1', '- 2']],
    ["SELECT pg_advisory_unlock(hashtext('a,(b') /* , */ )::text", 'unlock', false, false, ["hashtext ( 'a,(b' )"]],
    ['SELECT "pg_advisory_unlock_shared"($$1$$::bigint)', 'unlock', true, false, ['$$1$$ :: bigint']],
    ['SELECT pg_advisory_unlock_all()', 'unlock all', false, false, []],
    ['SELECT 1 FROM pg_advisory_xact_lock(CAST($3 AS int8)) AS l', 'lock', false, true, ['CAST ( $1 AS int8 )']],
  ])('%s', (sql, effect, shared, transaction, key) => {
    const { calls } = read(sql);
    expect(calls).toMatchObject([{ effect, shared, transaction, key }]);
  });

  it('accept the keys of pg-boss', () => {
    const key = "('x' || encode(sha224((current_database() || '.pgboss')::bytea), 'hex'))::bit(64)::bigint";
    expect(read(`SELECT pg_advisory_xact_lock(${key})`).calls).toHaveLength(1);
  });

  it.each([
    "'t'::regclass::int",
    'CAST($1 AS oid)::int8',
    "'f'::regproc::oid::int",
    't.tableoid::int, id',
    "to_regclass('t')::int",
    "regclass('t')::int",
  ])('are refused where the key differs between nodes: %s', (key) => {
    const kind = kindOf(`SELECT pg_try_advisory_lock(${key})`);
    expect(kind).toMatchObject({ type: 'unsupported', reason: expect.stringContaining('OID') as string });
  });

  it('may derive their key from a name that is equal on all nodes', () => {
    expect(read("SELECT pg_advisory_lock(hashtext('t'::regclass::text))").calls).toHaveLength(1);
  });

  it('are listed in order, with the parameters that they need', () => {
    const locks = read('SELECT $1::text, pg_advisory_lock($4, $2), pg_try_advisory_lock(abs($2))');
    expect(locks.calls.map(({ name }) => name)).toEqual(['pg_advisory_lock', 'pg_try_advisory_lock']);
    expect(locks.parameters).toEqual([4, 2]);
    expect(keysSql(locks)).toMatch(
      /^SELECT \(\$1\)::pg_catalog\.int4, \(\$2\)::pg_catalog\.int4, \(abs \( \$2 \)\)::pg_catalog\.int8, /,
    );
  });

  it('are replaced in place, whatever characters precede them', () => {
    const sql = "SELECT 'é😀', pg_try_advisory_lock(1), pg_try_advisory_lock(2)::text AS x;";
    const [statement] = classify(sql, HIDDEN)!;
    const text = Buffer.from(sql).toString('utf8', statement.start, statement.end);
    expect(withoutCalls(text, read(sql), new Set([1]))).toBe(
      "SELECT 'é😀', pg_try_advisory_lock(1), (SELECT false AS pg_try_advisory_lock)::text AS x",
    );
    const guarded = withDenials(text, read(sql));
    expect(guarded.match(/ELSE pg_try_advisory_lock\(\d\) END AS pg_try_advisory_lock\)/g)).toHaveLength(2);
    expect(classify(guarded, undefined)).toHaveLength(1);
  });

  it('are classified by whether they are certain to acquire their locks', () => {
    expect(read('SELECT pg_advisory_lock(1), pg_advisory_xact_lock(2)').onlyTakes).toBe(true);
    expect(read('SELECT pg_advisory_lock(1), pg_advisory_unlock(2)').onlyTakes).toBe(false);
    expect(read('SELECT CASE WHEN false THEN pg_advisory_lock(1) END').onlyTakes).toBe(false);
    expect(read('SELECT pg_advisory_lock(1) LIMIT 0').onlyTakes).toBe(false);
  });

  it.each([
    'SELECT pg_advisory_lock(id) FROM t',
    'SELECT pg_advisory_lock(1) FROM t',
    'SELECT pg_advisory_lock(1) WHERE true',
    'SELECT pg_advisory_lock(1) UNION SELECT pg_advisory_lock(2)',
    'SELECT pg_advisory_lock((SELECT 1))',
    'SELECT pg_advisory_lock(random()::int)',
    'SELECT pg_advisory_lock(pg_try_advisory_lock(1)::int)',
    'SELECT * FROM pg_try_advisory_lock(1)',
    'SELECT * FROM (SELECT pg_try_advisory_lock(1)) x',
    'VALUES (pg_try_advisory_lock(1))',
    'INSERT INTO t VALUES (pg_try_advisory_lock(1)::int)',
    'EXECUTE p(pg_advisory_lock(1))',
    'COPY (SELECT pg_advisory_lock(1)) TO STDOUT',
    'EXPLAIN ANALYZE SELECT pg_advisory_lock(1)',
    'DO $$ BEGIN PERFORM pg_advisory_lock(1); END $$',
    'SELECT takes()',
    'CALL takes()',
    'DO $$ BEGIN PERFORM takes(); END $$',
    'SELECT * FROM locking_view',
    'SELECT pg_try_advisory_xact_lock(id), pg_advisory_unlock(id) FROM t',
  ])('are found afterwards where they cannot be foreseen: %s', (sql) => {
    expect(kindOf(sql)).toEqual({ type: 'locking', mayCommit: sql.startsWith('CALL') || undefined });
  });

  it.each(['PREPARE p AS SELECT pg_advisory_lock(1)', 'DECLARE c CURSOR FOR SELECT pg_advisory_lock(1)'])(
    'are refused if they could not be detected afterwards: %s',
    (sql) => {
      const kind = kindOf(sql);
      expect(kind.type).toBe('unsupported');
      expect(kind).toHaveProperty('hint', expect.stringContaining('advisory_locks'));
    },
  );

  it.each([
    "SELECT 'pg_advisory_lock(1)'",
    'EXPLAIN SELECT pg_advisory_lock(1)',
    'CREATE VIEW v AS SELECT pg_try_advisory_lock(1)',
    "SELECT * FROM pg_locks WHERE locktype = 'advisory'",
  ])('are not seen where there are none: %s', (sql) => {
    expect(['read', 'write', 'ddl']).toContain(kindOf(sql).type);
  });
});

describe('the classifier', () => {
  const examine = (classifier: Classifier, sql: string) =>
    classifier.examine(Buffer.from(sql), 0, Buffer.byteLength(sql));
  const names = {
    volatileNames: new Set<string>(),
    taintedRelations: new Set(['locking_view']),
    hiddenAdvisory: HIDDEN,
  };

  it('parses only the texts with lock functions', () => {
    const classifier = new Classifier(() => names, true);
    for (const name of LOCK_FUNCTIONS) expect(examine(classifier, `SELECT ${name}(1)`), name).toBe('parse');
    for (const sql of ['SELECT takes()', 'SELECT 1 FROM locking_view', 'SELECT "locking_view"'])
      expect(examine(classifier, sql), sql).toBe('parse');
    expect(examine(classifier, 'SELECT pg_backend_pid()')).toBe('read');
    expect(LOCK_FUNCTIONS).toHaveLength(11);
  });

  it('ignores lock functions if advisory locks are local to each node', () => {
    const classifier = new Classifier(() => names);
    expect(examine(classifier, 'SELECT pg_advisory_lock(1)')).toBe('read');
    expect(classify('SELECT pg_advisory_lock(id) FROM t')?.[0].kind.type).not.toBe('unsupported');
  });

  it('discards its classifications when functions change', () => {
    let current: typeof names | undefined = {
      ...names,
      hiddenAdvisory: NOTHING_HIDDEN as typeof HIDDEN,
    };
    const classifier = new Classifier(() => current ?? names, true);
    const first = classifier.classify(Buffer.from('CALL takes()'));
    current = undefined;
    const second = classifier.classify(Buffer.from('CALL takes()'));
    const kinds = [first, second].map((one) => one.type === 'statements' && one.statements[0].kind.type);
    expect(kinds).toEqual(['write', 'locking']);
  });
});
