import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Database } from '../../differential/interleaved/database.ts';
import { compareWithOneServer, lockWaits } from '../../differential/interleaved/oracle.ts';
import { beside, withSharedSetup, type Pair } from '../../differential/interleaved/pair.ts';
import { Run, type History } from '../../differential/interleaved/run.ts';
import { GENERAL_CHANGES, SUBJECTS } from '../../differential/interleaved/subjects.ts';
import { OWNER, preparePlain } from '../../differential/target.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { queryOnce } from '../../support/query-once.ts';

let server: TestPostgres;
let plain: Database;

beforeAll(async () => {
  server = await startPostgres({ settings: { fsync: 'off', autovacuum: 'off' } });
  plain = new Database(await preparePlain(server));
  await queryOnce(server.uri(), `ALTER ROLE ${OWNER} CREATEROLE`);
});

afterAll(async () => {
  plain.disconnect();
  await server.stop();
});

async function observe(pair: Pair): Promise<{ history: History; contents: string[] }> {
  const run = new Run(pair);
  await run.play(plain, [1], lockWaits(plain));
  const [contents] = await plain.contents([1], run.prefix);
  await plain.remove(run.prefix);
  return { history: run.history, contents };
}

describe('the statements of pairs', () => {
  const general = { name: 'all subjects', setup: '', changes: GENERAL_CHANGES, writes: [], needsSuperuser: false };
  it.each([general, ...SUBJECTS])('are valid for $name', async ({ setup, changes, writes, needsSuperuser = false }) => {
    const errors: string[] = [];
    for (const sql of [...changes, ...writes]) {
      const transactions = [{ place: 0, statements: [sql.replaceAll('$k', '11')] }];
      const { history } = await observe(
        withSharedSetup({ setup, asSuperuser: needsSuperuser, transactions, order: [0] }),
      );
      const { error } = history[0][0];
      // A dependency or a constraint may stop a statement until the other transaction has run.
      if (error !== undefined && !/^(2BP01|23514)/.test(error)) errors.push(`${sql}: ${error}`);
    }
    expect(errors).toEqual([]);
  });
});

describe('the comparison with one server', () => {
  const pair = beside('INSERT INTO t VALUES (3, 3)', 'GRANT SELECT ON t TO @r');
  const failingCommit = ([[insert, commit], other]: History, code: string): History => [
    [insert, { ...commit, result: `error ${code}`, error: code }],
    other,
  ];

  it.each([
    ['UPDATE t SET v = 5', 'ALTER TABLE t DROP v'],
    ['CREATE TABLE x ()', 'CREATE TABLE x ()'],
  ])('accepts that %s blocks %s', async (open, other) => {
    const { history, contents } = await observe(beside(open, other));
    expect(await compareWithOneServer(plain, beside(open, other), history, contents)).toBeUndefined();
  });

  it.each([
    ['a row', 'INSERT INTO t VALUES (3, 4)', 'GRANT SELECT ON t TO @r'],
    ['a privilege', 'INSERT INTO t VALUES (3, 3)', 'GRANT UPDATE ON t TO @r'],
    ['a default', 'INSERT INTO t VALUES (3, 3)', 'GRANT SELECT ON t TO @r; ALTER TABLE t ALTER v SET DEFAULT 1'],
  ])('reports %s that no order produces', async (_what, open, other) => {
    const [{ history }, { contents }] = [await observe(pair), await observe(beside(open, other))];
    expect((await compareWithOneServer(plain, pair, history, contents))?.kind).toBe('contents');
  });

  it.each([
    { code: '40001', open: 'SELECT', kind: undefined },
    { code: '40001', open: 'INSERT INTO t VALUES (3, 3)', kind: 'contents' },
    { code: '42P01', open: 'SELECT', kind: 'error 42P01 at COMMIT' },
  ])('returns $kind for $code at COMMIT with the effect of $open', async ({ code, open, kind }) => {
    const [{ history }, { contents }] = [await observe(pair), await observe(beside(open, 'GRANT SELECT ON t TO @r'))];
    expect((await compareWithOneServer(plain, pair, failingCommit(history, code), contents))?.kind).toBe(kind);
  });
});
