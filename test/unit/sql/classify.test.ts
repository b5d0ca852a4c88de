import { beforeAll, describe, expect, it } from 'vitest';
import { Classifier } from '../../../src/sql/classifier.ts';
import { classify } from '../../../src/sql/classify.ts';
import { DDL_RULES } from '../../../src/sql/schema/ddl.ts';
import type { StatementKind } from '../../../src/sql/kinds.ts';
import { loadParser, parse } from '../../../src/sql/text/parser.ts';

beforeAll(loadParser);

/**
 * Classifies a statement and omits its predicted table locks, which postgres/table-locks.test.ts compares with a real
 * server's.
 */
function kindOf(sql: string): StatementKind {
  const statement = classify(sql)?.at(0);
  if (statement === undefined) throw new Error(`not parsed: ${sql}`);
  const { tables: _tables, ...kind } = statement.kind;
  return kind;
}

/** Statements that are replayed on the other nodes. */
const REPLAYED = [
  'create table t (a int primary key, b serial, c timestamptz default now())',
  'create table t (like u including all)',
  'create table t partition of p for values in (1)',
  'create table t as select 1 with no data',
  'create materialized view v as select 1 with no data',
  'create unlogged table t ()',
  'alter table t set unlogged',
  'create table t as select 1',
  'create materialized view v as select 1',
  'refresh materialized view v',
  'select 1 into t',
  'explain analyze create table t as select 1',
  'alter table t add column a serial',
  'alter table t add column a int generated always as identity',
  'alter table t add column a int default random()',
  'alter table t add column a timestamptz default now()',
  'alter table t alter column a type text using now()::text',
  'alter table t alter column a type timestamptz using current_timestamp',
  'alter table t add column a int',
  "alter table t add column a int default 5, add b text default 'x'::text, add c int default -1, add d int[] default array[1,2]",
  'alter table t add column a int generated always as (b * 2) stored',
  'alter table t alter column a type text using a::text',
  'alter table t alter column a set default now()',
  'alter table t enable row level security',
  'alter table t enable trigger x',
  'alter table t detach partition p',
  'alter table t set logged',
  'alter table t owner to x',
  'alter table t rename to u',
  'alter table t set schema s',
  'drop table t',
  'create index on t (a)',
  'drop index i',
  'create view v as select 1',
  'create schema s create table t (a int)',
  'create function f() returns int language sql as $$ select 1 $$',
  'create procedure p() language sql as $$ select 1 $$',
  'alter function f() immutable',
  'create trigger x before insert on t for each row execute function f()',
  'alter trigger x on t rename to y',
  'alter trigger x on t depends on extension e',
  'create policy p on t',
  'alter policy p on t to x',
  'create rule r as on insert to t do nothing',
  "create type e as enum ('a')",
  "alter type e add value 'b'",
  'create type c as (a int)',
  'create type r as range (subtype = int)',
  'alter type b set (storage = plain)',
  'create domain d as int',
  'alter domain d add check (true)',
  'create aggregate a(int) (sfunc = f, stype = int)',
  'create operator + (leftarg = int, function = f)',
  'alter operator + (int, int) set (restrict = none)',
  'create operator class o for type int using btree as storage int',
  'create operator family f using btree',
  'alter operator family f using btree add operator 1 < (int, int)',
  'create cast (a as b) without function',
  "create conversion c for 'UTF8' to 'LATIN1' from f",
  'create transform for int language sql (from sql with function f(internal))',
  "create collation c (locale = 'C')",
  'alter collation c refresh version',
  'create statistics s on a, b from t',
  'alter statistics s set statistics 1',
  'create text search configuration c (copy = english)',
  'alter text search configuration c add mapping for word with simple',
  'alter text search dictionary d (x = 1)',
  'create extension x',
  'alter extension x update',
  'alter extension x add table t',
  "comment on table t is 'x'",
  "security label on table t is 'x'",
  'grant select on t to x',
  'grant usage on sequence s to x',
  'create sequence s',
  'alter sequence s restart',
  'alter sequence s owner to x',
  'alter sequence s rename to x',
  'comment on sequence s is null',
  'drop sequence s',
  'grant all on database d to x',
  'revoke all on t from x',
  'alter default privileges grant select on tables to x',
  'create role x',
  'alter role x login',
  'alter role x set a = 1',
  'alter database d set a = 1',
  'drop role x',
  'grant x to y',
  'reassign owned by x to y',
  'drop owned by x',
  'create event trigger e on ddl_command_start execute function f()',
  'alter event trigger e disable',
  'drop event trigger e',
  'create publication p',
  'alter publication p add table t',
  'create access method m type index handler h',
  'create foreign table f (a int) server s',
  'create server s foreign data wrapper w',
  'create foreign data wrapper w',
  'create user mapping for x server s',
  'drop user mapping for x server s',
  "comment on database d is 'x'",
  'alter database d refresh collation version',
  'alter database d owner to x',
  'alter database d with connection limit 1',
  'alter tablespace s set (random_page_cost = 1)',
  'create index on t (a) tablespace s',
  'alter table t set tablespace s',
  'create table t (a int) tablespace s',
  "alter server s options (a 'b')",
  "alter foreign data wrapper w options (a 'b')",
  "alter user mapping for x server s options (a 'b')",
  "comment on tablespace t is 'x'",
  "create subscription s connection '' publication p with (connect = false)",
  'alter subscription s disable',
  'alter table t enable always trigger x',
  'alter table t enable replica rule x',
];

/** Statements that are refused with 0A000. */
const REFUSED = ["security label on large object 1 is 'x'", 'create event trigger e on login execute function f()'];

/** Statements that run as jobs. test/unit/sql/jobs/jobs.test.ts checks the details. */
const JOBS = [
  ...['vacuum', 'analyze t'],
  'create database d',
  'drop database d',
  "create tablespace s location '/s'",
  'drop tablespace s',
  "create subscription s connection '' publication p",
  'alter subscription s enable',
  'alter subscription s refresh publication',
  'drop subscription s',
  'alter system set a = 1',
];

const LOCAL = [
  'checkpoint',
  ...["load 'x'", 'discard all', 'discard plans', 'deallocate all', 'deallocate p', 'lock t'],
  ...[
    'prepare p as insert into t values (1)',
    'declare c cursor for select 1',
    "declare c cursor for select lo_put(1, 0, 'b')",
    'fetch c',
    'close c',
    'set a = 1',
    'reset a',
  ],
  ...['set local a = 1', 'set constraints all deferred', 'set role x', 'set transaction isolation level serializable'],
  ...[
    'set transaction read only',
    'set local default_transaction_read_only = on',
    "set default_transaction_read_only = 'maybe'",
  ],
];

const MAY_WRITE = [
  ...['select 1', 'do $$ begin end $$', 'execute p', 'explain analyze select 1'],
  ...[
    'set transaction read write',
    'set transaction_read_only = off',
    'copy (with x as (select 1) select 1) to stdout',
    'copy (select 1 from t for update) to stdout',
  ],
];

const UNANNOUNCED = ['import foreign schema s from server s into p', 'create table t as execute p', 'select $1 into t'];

const WRITES = [
  ...['insert into t values (1)', 'update t set a = 1', 'delete from t', "copy t from '/file'"],
  ...['merge into t using s on true when matched then do nothing', 'explain analyze insert into t values (1)'],
];

/**
 * Statements that the proxy rewrites into a form that the other nodes can replay, each with the original command tag
 * that the client gets.
 */
const INSTEAD = [
  ['alter table all in tablespace a set tablespace b', 'ALTER TABLE'],
  ['alter index all in tablespace a owned by x, current_user set tablespace b nowait', 'ALTER INDEX'],
  ['refresh materialized view concurrently v', 'REFRESH MATERIALIZED VIEW'],
] as const;

describe('the classification of a statement', () => {
  it.each(REPLAYED)('replayed: %s', (sql) => {
    const fills = /(?:table t|materialized view v) as |^refresh |^select /.test(sql) || undefined;
    expect({ ...kindOf(sql), creation: undefined }).toEqual({ type: 'ddl', fills });
  });

  it.each(REFUSED)('refused: %s', (sql) => {
    const kind = kindOf(sql);
    expect(kind).toMatchObject({ type: 'unsupported' });
    if (kind.type === 'unsupported') expect(kind.hint).toMatch(/\.$/);
  });

  it.each(LOCAL)('local: %s', (sql) => {
    expect(kindOf(sql)).toMatchObject({ type: 'local' });
  });

  it.each(['call p()', 'do $$ begin commit; end $$'])('may write and commit: %s', (sql) => {
    expect(kindOf(sql)).toEqual({ type: 'write', certain: false, copyIn: false, mayCommit: true });
  });

  it.each(MAY_WRITE)('may write: %s', (sql) => {
    expect(kindOf(sql)).toEqual({ type: 'write', certain: false, copyIn: false });
  });

  it('knows that TRUNCATE locks the whole table', () => {
    expect(kindOf('truncate t')).toEqual({ type: 'write', certain: true, copyIn: false, locksTable: true });
  });

  it.each(UNANNOUNCED)('is left to the event triggers, whatever the client has set: %s', (sql) =>
    expect(kindOf(sql)).toMatchObject({ type: 'write', prelude: `SET LOCAL multimaster.ddl = ''` }),
  );

  it.each(WRITES)('writes: %s', (sql) => {
    expect(kindOf(sql)).toEqual({ type: 'write', certain: true, copyIn: false });
  });

  it.each(INSTEAD)('rewritten: %s', (sql, tag) => {
    expect(kindOf(sql)).toMatchObject({ type: 'write', certain: true, instead: { tag } });
  });

  it('covers the remaining kinds', () => {
    expect(kindOf('copy t from stdin')).toEqual({ type: 'write', certain: true, copyIn: true });
    for (const sql of ['copy s.t to stdout', 'copy (select 1) to stdout', 'explain select 1'])
      expect(kindOf(sql), sql).toEqual({ type: 'read', runsQuery: true });
    expect(kindOf('show all')).toEqual({ type: 'read' });
    expect(kindOf('explain update t set a = 1')).toEqual({ type: 'write', certain: false, copyIn: false });
    for (const sql of ['copy t to stdout', 'copy pg_temp_3.t to stdout'])
      expect(kindOf(sql), sql).toMatchObject({ type: 'write', certain: false, onlyReads: true });
    expect(kindOf('commit and chain')).toEqual({ type: 'commit', chain: true });
    expect(kindOf('end')).toEqual({ type: 'commit', chain: false });
    expect(kindOf('abort')).toEqual({ type: 'rollback', chain: false });
    expect(kindOf('release s')).toEqual({ type: 'savepoint', command: 'RELEASE SAVEPOINT' });
    expect(kindOf('show transaction_read_only')).toEqual({ type: 'show-read-only', name: 'transaction_read_only' });
    expect(kindOf('discard all')).toEqual({ type: 'local', forgets: { what: 'everything' } });
    expect(kindOf('deallocate "P"')).toEqual({ type: 'local', forgets: { what: 'statement', name: 'P' } });
  });

  it('makes BEGIN READ WRITE unless it specifies otherwise', () => {
    const rewritten = (sql: string): string => {
      const kind = kindOf(sql);
      return kind.type === 'begin' ? `${kind.readWrite} | ${kind.unchanged}` : kind.type;
    };
    expect(rewritten('begin')).toBe('BEGIN READ WRITE | BEGIN');
    expect(rewritten('start transaction')).toBe('START TRANSACTION READ WRITE | START TRANSACTION');
    expect(rewritten('begin work read only')).toBe('BEGIN READ ONLY | BEGIN READ ONLY');
    expect(rewritten('begin isolation level repeatable read, not deferrable')).toBe(
      'BEGIN ISOLATION LEVEL REPEATABLE READ, NOT DEFERRABLE, READ WRITE | BEGIN ISOLATION LEVEL REPEATABLE READ, NOT DEFERRABLE',
    );
  });

  it('shows whether BEGIN is SERIALIZABLE and may write', () => {
    const says = (sql: string) => {
      const kind = kindOf(sql);
      return kind.type === 'begin' ? kind.serializable : kind.type;
    };
    expect(says('begin')).toBeUndefined();
    expect(says('begin isolation level serializable')).toBe(true);
    expect(says('start transaction isolation level serializable, read only')).toBe(false);
    expect(says('begin read only')).toBe(false);
    expect(says('begin transaction isolation level read committed')).toBe(false);
  });

  it('recognizes changes of default_transaction_read_only', () => {
    const set = (sql: string): unknown => {
      const kind = kindOf(sql);
      return kind.type === 'set-read-only' ? [kind.value, kind.tag, kind.sql] : kind.type;
    };
    expect(set('set default_transaction_read_only = on')).toEqual([true, 'SET', undefined]);
    expect(set('set Default_Transaction_Read_Only to 0')).toEqual([false, 'SET', undefined]);
    expect(set("set session default_transaction_read_only = 'tr'")).toEqual([true, 'SET', undefined]);
    expect(set('set default_transaction_read_only to default')).toEqual(['reset', 'SET', undefined]);
    expect(set('reset default_transaction_read_only')).toEqual(['reset', 'RESET', undefined]);
    expect(set('reset all')).toEqual(['reset', 'RESET', 'RESET ALL']);
    expect(set('set session characteristics as transaction read only')).toEqual([true, 'SET', undefined]);
    expect(set('set session characteristics as transaction isolation level serializable, read write')).toEqual([
      false,
      'SET',
      'SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE',
    ]);
  });

  it('has an example here for every row of the table', () => {
    const seen = new Set<string | undefined>(
      [...REPLAYED, ...REFUSED, ...LOCAL, ...JOBS, ...UNANNOUNCED, ...WRITES, ...INSTEAD.map(([sql]) => sql)].map(
        (sql) => parse(sql)?.[0]?.name,
      ),
    );
    const missing = Object.keys(DDL_RULES).filter((name) => !seen.has(name));
    // No statement parses to this node type in this version of the grammar.
    expect(missing).toEqual(['CreatePLangStmt']);
  });
});

describe('statements that may lock without writing', () => {
  it.each([
    ['LOCK TABLE t', true],
    ['LOCK TABLE t IN SHARE MODE NOWAIT', true],
    ['DECLARE c CURSOR FOR SELECT * FROM t FOR UPDATE', true],
    ['DECLARE c CURSOR FOR SELECT * FROM t', false],
    ['EXPLAIN ANALYZE SELECT * FROM t FOR SHARE', true],
    ['COPY (SELECT * FROM t FOR SHARE) TO STDOUT', true],
    ['EXECUTE p', true],
    ['DO $$ BEGIN PERFORM 1 FROM t FOR  NO KEY UPDATE; END $$', true],
    ['DO $$ BEGIN EXECUTE name; END $$', true],
    ['DO $$ BEGIN UPDATE t SET a = 1; PERFORM block(); END $$', false],
    ['UPDATE t SET a = 1', false],
    ['INSERT INTO t VALUES (1) ON CONFLICT (a) DO UPDATE SET b = 1', false],
    ['SELECT * FROM (SELECT * FROM t FOR UPDATE) x', true],
  ])('%s: %s', (sql, expected) => {
    expect(classify(sql)?.map(({ locks }) => locks)).toEqual([expected]);
  });
});

describe('the classifier', () => {
  const classifier = new Classifier(() => NAMES);
  const NAMES = { volatileNames: new Set<string>(), taintedRelations: new Set<string>() };

  it('returns the byte range of each statement in non-ASCII text', () => {
    const text = "select 'é😀' ; -- ü\n begin;commit ";
    const classified = classifier.classify(Buffer.from(text));
    expect(
      classified.type === 'statements' &&
        classified.statements.map(({ start, end }) => Buffer.from(text).toString('utf8', start, end).trim()),
    ).toEqual(["select 'é😀'", 'begin', 'commit']);
  });

  it('remembers the statements that turned out to write', () => {
    const text = Buffer.from('select innocent()');
    expect(classifier.examine(text, 0, text.length)).toBe('read');
    classifier.learnWriting(text, 0, text.length);
    expect(classifier.examine(text, 0, text.length)).toBe('locking');
    const other = Buffer.from('select 2');
    expect(classifier.examine(other, 0, other.length)).toBe('read');
  });

  it('detects syntax errors, and texts that would take too long to parse', () => {
    const typeOf = (sql: string) => classifier.classify(Buffer.from(sql)).type;
    expect(typeOf('selec 1')).toBe('syntax-error');
    expect(typeOf('')).toBe('statements');
    expect(typeOf(`select '${'x'.repeat(20_000)}'`)).toBe('later');
  });
});
