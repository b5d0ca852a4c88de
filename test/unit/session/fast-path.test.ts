import { beforeAll, describe, expect, it } from 'vitest';
import { lsn } from '../../../src/runtime/ids.ts';
import type { SafetyNames } from '../../../src/sql/names.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { send } from '../../postgres/session/session-raw.ts';
import { Bench } from './bench.ts';

beforeAll(loadParser);

const known = (): SafetyNames => ({
  volatileNames: new Set(),
  taintedRelations: new Set(),
  sideEffects: {
    unbounded: ['fired', 'Quoted'],
    keyColumns: ['id'],
    sequences: [
      ['t', [1, 2]],
      ['u', [2, 3]],
    ],
  },
});

function benchWithSideEffects(): Bench {
  const bench = new Bench();
  bench.names = known();
  return bench;
}

/** Returns the argument of the first probe that lists the sequences of a fast-path transaction. */
const fastPathSequences = ({ server }: Bench): string | undefined =>
  /multimaster\.probe\('.*?', \w+, (.*?)\)/.exec(server.executed.join('\n'))?.[1];

describe('the probe before a commit', () => {
  it.each([
    [['UPDATE t SET n = 1'], `'{}'`],
    [['UPDATE t SET n = DEFAULT'], `'{1,2}'`],
    [['BEGIN', 'INSERT INTO T VALUES (1)', 'INSERT INTO s."u" VALUES (1)', 'COMMIT'], `'{1,2,3}'`],
    [[`UPDATE t SET n = 'fired' -- fired`], `'{}'`],
    [['UPDATE FIRED SET n = 1'], 'NULL'],
    [['UPDATE "Quoted" SET n = 1'], 'NULL'],
    [[String.raw`UPDATE U&"\0066ired" SET n = 1`], 'NULL'],
    [['BEGIN', 'SELECT fired()', 'INSERT INTO t VALUES (1)', 'COMMIT'], 'NULL'],
    [['BEGIN', 'INSERT INTO t VALUES (1)', 'SELECT 1 AS U&"x"', 'COMMIT'], 'NULL'],
  ])('names the sequences of %j: %s', async (statements, sequences) => {
    for (const say of [
      statements.map((sql) => send.query(sql)),
      [...statements.map((sql) => send.run(sql)), send.sync()],
    ]) {
      const bench = benchWithSideEffects();
      await bench.say(...say);
      expect(fastPathSequences(bench)).toBe(sequences);
    }
  });

  it.each([
    ['SELECT fired()', 'NULL', ['gid-1 0/10']],
    ['SELECT 1 FROM t FOR UPDATE', `'{}'`, ['gid-1 0/10 rows']],
  ])('counts a Bind of %s without an Execute', async (sql, sequences, carried) => {
    const batch = [send.parse(sql), send.bind([], '', 'p'), send.run('INSERT INTO v VALUES (1)'), send.sync()];
    for (const say of [batch, [send.query('BEGIN'), ...batch, send.query('COMMIT')]]) {
      const bench = benchWithSideEffects();
      await bench.say(...say);
      expect([fastPathSequences(bench), bench.carried]).toEqual([sequences, carried]);
    }
  });

  it('does not use the fast path for statements that ran under two schema versions', async () => {
    const bench = benchWithSideEffects();
    await bench.say(send.query('BEGIN'), send.query('INSERT INTO t VALUES (1)'));
    bench.names = known();
    await bench.say(send.query('COMMIT'));
    expect(fastPathSequences(bench)).toBe('NULL');
  });

  it('is repeated in full if the schema has changed while the statement ran', async () => {
    const bench = benchWithSideEffects();
    bench.server.pauseBefore.push('INSERT');
    await bench.say(send.query('INSERT INTO t VALUES (1)'));
    bench.names = { ...bench.names, changingSince: lsn(1n) };
    bench.proceed();
    expect(await bench.say()).toEqual(['C INSERT 0 1', 'Z I']);
    expect(fastPathSequences(bench)).toBe(`'{1,2}'`);
    expect(bench.server.executed.at(-2)).toContain('multimaster.unseen_change');
  });
});

describe('the search for locks, in a session with temporary objects', () => {
  it.each([
    [`CREATE FUNCTION pg_temp.f() RETURNS int LANGUAGE sql AS 'SELECT 1 FROM u FOR UPDATE'`, 'pg_temp.f()', 1],
    [`CREATE FUNCTION pg_temp.f() RETURNS void LANGUAGE sql AS 'LOCK u'`, 'pg_temp.f()', 1],
    ['CREATE TEMP VIEW v AS SELECT 1 FROM u FOR SHARE', 'v', 1],
    [`CREATE FUNCTION pg_temp.f() RETURNS int LANGUAGE sql AS 'SELECT fired()'`, 'pg_temp.f()', 1],
  ])('follows the definition %s', async (definition, source, searches) => {
    const bench = benchWithSideEffects();
    await bench.say(send.query(definition));
    const before = bench.carried.length;
    const statements = ['BEGIN', `SELECT * FROM ${source}`, 'INSERT INTO t VALUES (1)', 'COMMIT'];
    await bench.say(...statements.map((sql) => send.query(sql)));
    expect(bench.carried.length - before).toBe(searches);
  });
});

describe('the search for locks', () => {
  it.each([
    ['UPDATE t SET n = 1', []],
    ['INSERT INTO t VALUES (1) ON CONFLICT (id) WHERE n > 0 DO UPDATE SET n = 1 RETURNING id', []],
    ['INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 1 WHERE false', ['gid-1 0/10 rows']],
    ['INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 1', ['gid-1 0/10 rows']],
    ['SELECT 1 FROM t FOR UPDATE SKIP LOCKED', ['gid-1 0/10 rows']],
    ['SELECT 1 FROM t FOR NO KEY UPDATE', ['gid-1 0/10 rows']],
    ['SELECT 1 FROM t FOR SHARE', ['gid-1 0/10 rows']],
    ['SELECT fired()', ['gid-1 0/10']],
    ['SELECT 1 FROM fired FOR UPDATE', ['gid-1 0/10']],
    ['LOCK t IN SHARE UPDATE EXCLUSIVE MODE', ['gid-1 0/10']],
  ])('after %s is %j', async (statement, carried) => {
    const statements = ['BEGIN', statement, 'INSERT INTO t VALUES (1)', 'COMMIT'];
    for (const say of [
      statements.map((sql) => send.query(sql)),
      [...statements.map((sql) => send.run(sql)), send.sync()],
    ]) {
      const bench = new Bench();
      bench.names = known();
      await bench.say(...say);
      expect(bench.carried).toEqual(carried);
    }
  });

  it.each([
    ['SELECT 1 FROM t FOR UPDATE', /^gid-1 0\/10( rows)?$/],
    ['SELECT pg_advisory_xact_lock(1) FROM t FOR UPDATE', /^gid-1 0\/10( rows)?$/],
    ['SELECT fired()', /^gid-1 0\/10$/],
    ["SELECT pg_notify('c', fired())", /^gid-1 0\/10$/],
    ['LOCK t IN SHARE UPDATE EXCLUSIVE MODE', /^gid-1 0\/10$/],
  ])('covers %s in a subtransaction and among other statements', async (statement, carried) => {
    for (const before of ['SAVEPOINT b', 'NOTIFY c', 'SET LOCAL work_mem = 100', 'SELECT 1']) {
      const body = ['SAVEPOINT a', before, statement, 'RELEASE a', 'INSERT INTO t VALUES (1)'];
      const all = ['BEGIN', ...body, 'COMMIT'];
      for (const say of [
        all.map((sql) => send.query(sql)),
        ['BEGIN', body.join('; '), 'COMMIT'].map((sql) => send.query(sql)),
        [send.query(all.join('; '))],
        [...all.map((sql) => send.run(sql)), send.sync()],
      ]) {
        const bench = new Bench();
        bench.names = known();
        for (const command of ['SAVEPOINT', 'RELEASE']) bench.server.rows.set(command, []);
        await bench.say(...say);
        expect(bench.carried.join(), bench.server.executed.join('\n')).toMatch(carried);
      }
    }
  });

  it('is complete if the function is dropped before the commit', async () => {
    const bench = new Bench();
    bench.names = known();
    await bench.say(send.query('BEGIN'), send.query('INSERT INTO fired VALUES (1)'));
    bench.names = known();
    await bench.say(send.query('COMMIT'));
    expect(bench.carried).toEqual(['gid-1 0/10']);
  });
});
