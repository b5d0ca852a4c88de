import { afterEach, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { epochEnded } from '../../../src/commit/core/reports.ts';
import { PgError } from '../../../src/runtime/errors.ts';
import type { Gid } from '../../../src/runtime/ids.ts';
import { Context } from '../../../src/session/context.ts';
import { LOCKS_LOST, SessionLocks } from '../../../src/session/features/advisory-locks/session-locks.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { send } from '../../postgres/session/session-raw.ts';
import { Bench } from './bench.ts';

const INSERT = 'INSERT INTO t DEFAULT VALUES';
const REFUSAL = new PgError('57P03', 'cannot write');
const FATAL = { sqlstate: '57P03', severity: 'FATAL' };
const TIMEOUT = 5000;

let bench: Bench;

beforeAll(loadParser);
beforeEach(() => {
  vi.useFakeTimers();
  bench = new Bench({ readmissionTimeout: TIMEOUT, statementRetries: 1 });
});
afterEach(() => void vi.useRealTimers());

const exclude = (): void => void (bench.refusal = () => REFUSAL);
const readmit = (): void => void (bench.refusal = () => undefined);

/** Reduces a transcript to its errors and ReadyForQuery messages. */
const results = (lines: string[]): string[] =>
  lines.flatMap((line) => /^[EZ] \w+/.exec(line.replace('ERROR ', ''))?.[0] ?? []);

async function after(milliseconds: number): Promise<string[]> {
  await vi.advanceTimersByTimeAsync(milliseconds);
  return results(await bench.say());
}

describe.each([
  ['simple', (sql: string): Buffer => send.query(sql)],
  ['extended', (sql: string): Buffer => Buffer.concat([send.run(sql), send.sync()])],
])('a node that cannot write, in the %s protocol', (_, request) => {
  const run = async (...statements: string[]): Promise<string[]> =>
    results(await bench.say(...statements.map(request)));

  it('runs a waiting write once after its readmission', async () => {
    exclude();
    expect([await run(INSERT), await after(TIMEOUT - 1)]).toEqual([[], []]);
    readmit();
    expect(await after(1)).toEqual(['Z I']);
    expect(bench.begun).toHaveLength(1);
  });

  it('keeps a write waiting while it has found the leader, but has not read its exclusion', async () => {
    const barrier = { result: undefined as 'ready' | undefined, cancel: vi.fn() };
    bench.readWait = barrier;
    exclude();
    await run(INSERT);
    readmit();
    expect(await after(500)).toEqual([]);
    exclude();
    barrier.result = 'ready';
    expect(await after(500)).toEqual([]);
    readmit();
    expect(await after(500)).toEqual(['Z I']);
  });

  it.each([INSERT, 'CREATE TABLE u ()', 'TRUNCATE t', 'COPY t FROM STDIN', 'CREATE INDEX CONCURRENTLY ON t (a)'])(
    'ends the session at %s, and answers only the earlier statements',
    async (sql) => {
      exclude();
      expect(await run('SELECT 1', sql, 'SELECT 2')).toEqual(['Z I']);
      expect(bench.engine.toClient.finalError).toBeUndefined();
      expect(await after(TIMEOUT)).toEqual([]);
      expect(bench.engine.toClient.finalError).toMatchObject(FATAL);
      expect(bench.server.executed).not.toContain('SELECT 2');
    },
  );

  it('fails a transaction that has read, and releases its locks before the wait', async () => {
    exclude();
    await run('BEGIN', 'SELECT 1', INSERT);
    expect(bench.server.executed).toContain('ROLLBACK');
    readmit();
    expect(await after(TIMEOUT)).toEqual(['E 40001', 'Z E']);
    expect(await run('ROLLBACK', INSERT)).toEqual(['Z I', 'Z I']);
  });

  it('runs the first statement of a block after its readmission', async () => {
    exclude();
    await run('BEGIN', INSERT);
    readmit();
    expect(await after(TIMEOUT)).toEqual(['Z T']);
  });

  it.each([
    ['Parse', send.parse('SELECT 1')],
    ['Bind', send.bind([], 'known')],
    ['Describe', send.describe('known', 'S')],
  ])('fails a transaction whose snapshot a %s has taken', async (_, message) => {
    await bench.say(send.parse('SELECT 1', 'known'), send.sync());
    exclude();
    await bench.say(request('BEGIN ISOLATION LEVEL REPEATABLE READ'), message, send.sync(), request(INSERT));
    readmit();
    expect(await after(TIMEOUT)).toEqual(['E 40001', 'Z E']);
  });

  it('ends the session at the COMMIT of an earlier write', async () => {
    await run('BEGIN', INSERT);
    exclude();
    expect([await run('COMMIT'), await after(TIMEOUT), bench.begun]).toEqual([[], [], []]);
    expect(bench.engine.toClient.finalError).toMatchObject(FATAL);
  });

  it('runs a waiting read after its readmission', async () => {
    bench.readRefusal = () => bench.refusal();
    exclude();
    expect([await run('SELECT 1'), await after(TIMEOUT / 2)]).toEqual([[], []]);
    readmit();
    expect(await after(100)).toEqual(['Z I']);
  });

  it('keeps a session whose reads it refuses, unless that session has written', async () => {
    bench.readRefusal = () => bench.refusal();
    exclude();
    expect([await run('SELECT 1'), await after(TIMEOUT - 1), await after(1)]).toEqual([[], [], ['E 57P03', 'Z I']]);
    expect(await run('BEGIN READ ONLY')).toEqual(['Z T']);
    expect([await run('SELECT 1'), await after(TIMEOUT)]).toEqual([[], ['E 57P03', 'Z E']]);
    expect(await run('ROLLBACK')).toEqual(['Z I']);
    readmit();
    await run(INSERT);
    exclude();
    expect([await run('SELECT 1'), await after(TIMEOUT)]).toEqual([[], []]);
    expect(bench.engine.toClient.finalError).toMatchObject(FATAL);
  });

  it.each(['BEGIN', `/* tagged */ ${INSERT}`, 'CALL p()', 'SELECT * FROM t FOR UPDATE', "COMMIT PREPARED 'p'"])(
    'ends a session that has never written at %s, if it refuses reads',
    async (sql) => {
      bench.readRefusal = () => bench.refusal();
      exclude();
      expect([await run(sql), await after(TIMEOUT)]).toEqual([[], []]);
      expect(bench.engine.toClient.finalError).toMatchObject(FATAL);
    },
  );

  it('does not run a write whose advisory locks have expired during the wait', async () => {
    exclude();
    await run(INSERT);
    const locks = new SessionLocks(undefined, 'app', () => undefined);
    vi.spyOn(locks, 'areLocksValid', 'get').mockReturnValue(false);
    const used = vi.spyOn(Context.prototype, 'advisoryIfUsed', 'get').mockReturnValue(locks);
    onTestFinished(() => used.mockRestore());
    readmit();
    expect([await after(TIMEOUT), bench.begun, bench.engine.toClient.finalError]).toEqual([[], [], LOCKS_LOST]);
  });

  it.each([
    ['runs it again after the readmission', readmit, ['Z I'], undefined],
    ['ends the session without ReadyForQuery', exclude, [], 'FATAL'],
  ])('if an exclusion aborts a commit, %s', async (_, next, expected, severity) => {
    bench.outcomes.push({ type: 'aborted', error: new PgError('40001', 'could not commit') });
    bench.refusal = () => (bench.begun.length > 0 ? REFUSAL : undefined);
    expect(await run(INSERT)).toEqual([]);
    next();
    expect([await after(TIMEOUT), bench.engine.toClient.finalError?.severity]).toEqual([expected, severity]);
  });

  it('leaves no timer if the session closes during the wait', async () => {
    exclude();
    await run(INSERT);
    bench.engine.closed();
    expect(vi.getTimerCount()).toBe(0);
  });
});

it('runs a pipeline again that an exclusion has aborted, although the node is already back', async () => {
  const { sqlstate, message } = epochEnded('pgmm:test' as Gid);
  bench.outcomes.push({ type: 'aborted', error: new PgError(sqlstate, message) });
  expect(results(await bench.say(send.run(INSERT), send.run(INSERT), send.sync()))).toEqual(['Z I']);
  expect(bench.begun).toHaveLength(2);
});

it.each([
  ['Query', send.query(INSERT)],
  ['pipeline', Buffer.concat([send.run(INSERT), send.run(INSERT), send.sync()])],
])('does not run a %s again during which the node was excluded twice', async (_, request) => {
  bench = new Bench({ readmissionTimeout: TIMEOUT, statementRetries: 10 });
  const { sqlstate, message } = epochEnded('pgmm:test' as Gid);
  bench.outcome = { type: 'aborted', error: new PgError(sqlstate, message) };
  expect([...results(await bench.say(request)), ...(await after(TIMEOUT))]).toEqual(['E 40001', 'Z I']);
  expect(bench.begun).toHaveLength(2);
});

it('reports an earlier commit of the same Query before the error of a write that an exclusion interrupts', async () => {
  bench.refusal = () => (bench.begun.length > 0 ? REFUSAL : undefined);
  const reply = await bench.say(send.query(`BEGIN; ${INSERT}; COMMIT; CREATE TABLE u ()`));
  expect(reply).toContain('C COMMIT');
  expect(results(reply)).toEqual(['E 40001', 'Z I']);
  await bench.say(send.query('CREATE TABLE u ()'));
  await after(TIMEOUT);
  expect(bench.engine.toClient.finalError).toMatchObject(FATAL);
});

it.each([
  ['behind an unanswered read', [send.query('SELECT 1')], [send.query('SELECT 2')]],
  ['in an open batch', [send.run('SELECT 1'), send.flush()], [send.run('SELECT 2'), send.sync()]],
  ['in an open batch of a block', [send.query('BEGIN'), send.run('SELECT 1')], [send.run('SELECT 2'), send.sync()]],
])('warns of old data %s', async (name, before, later) => {
  if (name.startsWith('behind')) bench.engine.fromClient(Buffer.concat(before));
  else await bench.say(...before);
  exclude();
  expect((await bench.say(...later)).filter((line) => line.includes('01000'))).toHaveLength(1);
});
