import { afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import type { CommitOutcome, Commits } from '../../../src/ports/commits.ts';
import type { LockSession, LockWait } from '../../../src/ports/locks.ts';
import type { Migrations } from '../../../src/ports/migrations.ts';
import type { ClusterJobs } from '../../../src/ports/schema.ts';
import { PgError } from '../../../src/runtime/errors.ts';
import { Activity } from '../../../src/session/activity.ts';
import { Analysis } from '../../../src/session/analysis.ts';
import { CANCELLED } from '../../../src/session/context.ts';
import { RetryState } from '../../../src/session/query/retry-state.ts';
import { Transaction } from '../../../src/session/transaction.ts';
import type { WaitReason } from '../../../src/session/wait-reasons.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { send } from '../../postgres/session/session-raw.ts';
import { Bench } from './bench.ts';

beforeAll(loadParser);
beforeEach(() => void vi.useFakeTimers());
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

const INSERT = 'INSERT INTO t DEFAULT VALUES';
const LOST: CommitOutcome = { type: 'aborted', error: new PgError('40001', 'lost') };
const LOCK_TIMEOUT = new PgError('55P03', 'canceling statement due to lock timeout');
const STATEMENT_TIMEOUT = new PgError('57014', 'canceling statement due to statement timeout');

/** lock_timeout and statement_timeout, in milliseconds. */
type Timeouts = readonly [string, string];

const never = (): Promise<never> => new Promise(() => undefined);
const nothing = (): undefined => undefined;
const lockWait = (result?: LockWait['result']): LockWait => ({ result, cancel: nothing });

/** A request that the cluster never grants. It ends when it is cancelled, or by the timeouts that it carries. */
function ungranted(wake: () => void, lockTimeout = 0, statementTimeout = 0) {
  const request = {
    result: undefined as PgError | undefined,
    cancel: (error = CANCELLED): void => {
      request.result = error;
      wake();
    },
  };
  if (lockTimeout > 0) setTimeout(request.cancel, lockTimeout, LOCK_TIMEOUT);
  if (statementTimeout > 0) setTimeout(request.cancel, statementTimeout, STATEMENT_TIMEOUT);
  return request;
}

function withLocks({ options, server }: Bench, timeouts: Timeouts, session: Partial<LockSession>): void {
  server.rows.set('deadlock_timeout', ['1', '0', ...timeouts, '1000', '1']);
  Object.assign(options.commits, { advisoryLocks: { open: () => ({ areLocksValid: true, ...session }) } });
}

const unforeseen = (ready: boolean): Partial<LockSession> => ({
  unforeseen: () => ({ ready, confirm: () => lockWait(), isContested: () => false, end: nothing }),
});

interface Case {
  readonly endsBy: readonly ('cancel' | 'timeout')[];
  /** The queries to send. The last query waits. */
  readonly queries: readonly string[];
  readonly arrange: (bench: Bench, timeouts: Timeouts) => unknown;
}

const CASES: Record<WaitReason, Case> = {
  'retry queue': {
    endsBy: ['cancel'],
    queries: [INSERT, 'BEGIN'],
    arrange: (bench) => {
      Object.assign(bench.options.commits.lease, { isAvailable: false });
      bench.outcomes.push(LOST);
      bench.retrySlot = { granted: false, end: nothing };
    },
  },
  'read barrier': {
    endsBy: ['cancel'],
    queries: ['SET multimaster.read_level = strict', 'SELECT 1'],
    arrange: ({ server, options }) => {
      server.rows.set("'multimaster.read_level'", ['strict', '', 'on']);
      options.commits.reads.wait = (_needs, wake) => ungranted(wake);
    },
  },
  'membership proof': {
    endsBy: ['cancel'],
    queries: ['SELECT 1'],
    arrange: ({ options }) =>
      Object.assign(options.commits.reads, { provenUntil: 0, wait: (_: unknown, wake: () => void) => ungranted(wake) }),
  },
  readmission: {
    endsBy: ['cancel'],
    queries: ['BEGIN', INSERT],
    arrange: (bench) => (bench.refusal = () => new PgError('57P03', 'cannot write')),
  },
  'cluster state': {
    endsBy: [],
    queries: ["SELECT multimaster.outcome('pgmm:c:1:1:1:1')"],
    arrange: ({ options }) => (options.commits.outcome = never),
  },
  'parser thread': {
    endsBy: ['cancel'],
    queries: [`CREATE VIEW v AS SELECT '${'x'.repeat(20_000)}'`],
    arrange: ({ options }) => (options.classifier.classifyLater = never),
  },
  'whole lease': {
    endsBy: ['cancel', 'timeout'],
    queries: ['BEGIN', 'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE'],
    arrange: (bench) => (bench.lease = 'waiting'),
  },
  'lease scopes': {
    endsBy: ['cancel', 'timeout'],
    queries: ['BEGIN', INSERT],
    arrange: (bench) => (bench.lease = 'waiting'),
  },
  'removal check': {
    endsBy: ['cancel'],
    queries: [`${INSERT} ON CONFLICT DO NOTHING`],
    arrange: ({ options }) => {
      vi.spyOn(RetryState.prototype, 'isOptimistic', 'get').mockReturnValue(true);
      vi.spyOn(Analysis.prototype, 'isReady').mockReturnValue(false);
      Object.assign(options.commits.lease, { claims: { schema: never } });
    },
  },
  'head starts': {
    endsBy: ['cancel'],
    queries: ['SET multimaster.write_lease = off', INSERT],
    arrange: ({ options, server }) => {
      server.rows.set("'multimaster.read_level'", ['local', '', 'off']);
      Object.assign(options.commits.lease, { headStarts: { edition: 1, free: never } });
    },
  },
  'table users': {
    endsBy: ['cancel', 'timeout'],
    queries: ['BEGIN', 'LOCK TABLE t'],
    arrange: ({ options }) => {
      const step = { type: 'timed-out', user: { relation: 'public.t', pid: 7, node: 2 } };
      const wait = ({ limit }: Parameters<Migrations['wait']>[0]): Promise<unknown> =>
        limit === undefined ? never() : new Promise((resolve) => setTimeout(resolve, limit, step));
      Object.assign(options.commits.lease, { migrations: { databases: [], wait, stop: nothing } });
    },
  },
  'sequence handover': {
    endsBy: ['cancel', 'timeout'],
    queries: ['BEGIN', INSERT],
    arrange: ({ options }) => {
      const privileges = { limit: () => [], mayUseSequence: () => true };
      const analyzer = { privileges, scopesOf: () => [], sequencesOf: () => ({ sequences: [{ oid: 1 }] }) };
      vi.spyOn(Analysis.prototype, 'isReady').mockReturnValue(true);
      vi.spyOn(Analysis.prototype, 'analyzer', 'get').mockReturnValue(analyzer as never);
      Object.assign(options.commits.lease, { claims: { schema: never } });
      Object.assign(options.ddl, { sequenceMover: { beginTurn: () => ({ granted: never(), end: nothing }) } });
    },
  },
  'sequence check': {
    endsBy: ['cancel'],
    queries: [INSERT],
    arrange: ({ server, options }) => {
      server.rows.set('multimaster.probe(', ['on,16384 16384 1 7', '1']);
      const privileges = { limit: () => [] };
      const analyzer = { privileges, scopesOf: () => [], sequencesOf: () => ({ sequences: [] }) };
      vi.spyOn(Analysis.prototype, 'isReady').mockReturnValue(true);
      vi.spyOn(Analysis.prototype, 'analyzer', 'get').mockReturnValue(analyzer as never);
      Object.assign(options.commits.lease, { claims: { schema: never } });
      const sequenceMover = {
        beginTurn: () => ({ granted: {}, end: nothing }),
        check: () => ({ granted: never(), end: nothing }),
      };
      Object.assign(options.ddl, { sequenceMover });
    },
  },
  'advisory lock': {
    endsBy: ['cancel', 'timeout'],
    queries: ['SELECT pg_advisory_lock(1)'],
    arrange: (bench, timeouts) =>
      withLocks(bench, timeouts, {
        acquire: (_key, _shared, limits, wake) => ungranted(wake, limits.lockTimeout, limits.statementTimeout),
      }),
  },
  'advisory stand-ins': {
    endsBy: [],
    queries: ['SELECT pg_advisory_lock(a) FROM t'],
    arrange: (bench, timeouts) => withLocks(bench, timeouts, unforeseen(false)),
  },
  'cluster job': {
    endsBy: ['cancel', 'timeout'],
    queries: ['CREATE DATABASE d'],
    arrange: ({ options, server }, timeouts) => {
      server.rows.set('session_user', ['61', '61']);
      server.rows.set('pg_stat_force_next_flush', [...timeouts, 'notice', ...timeouts]);
      server.pauseBefore.push('CALL');
      const submit: ClusterJobs['submit'] = (_database, _job, { settings }, wake) => {
        const request = ungranted(wake, Number(settings['lock_timeout']), Number(settings['statement_timeout']));
        return {
          get result() {
            return request.result && { error: request.result };
          },
          takeNotices: () => [],
          cancel: request.cancel,
        };
      };
      Object.assign(options.ddl, { jobs: { submit } });
    },
  },
  'advisory confirmation': {
    endsBy: [],
    queries: ['SELECT pg_advisory_lock(a) FROM t'],
    arrange: (bench, timeouts) => {
      bench.server.rows.set('pg_locks', ['0 1 1 ExclusiveLock']);
      bench.server.rows.set('routine_sources', [JSON.stringify({ routines: [], views: [], oidColumns: [] })]);
      withLocks(bench, timeouts, unforeseen(true));
    },
  },
  'advisory settlement': {
    endsBy: [],
    queries: ['SELECT pg_advisory_xact_lock(1)'],
    arrange: (bench, timeouts) => {
      bench.server.rows.set('pg_locks', ['']);
      withLocks(bench, timeouts, { acquire: () => lockWait('granted'), release: () => lockWait() });
    },
  },
  'shared objects': {
    endsBy: [],
    queries: ['BEGIN', INSERT, 'COMMIT AND CHAIN'],
    arrange: ({ options, server }) => {
      server.rows.set('unseen_change', ['shared objects', 'on']);
      Object.assign(options.ddl, { sharedObjects: never });
    },
  },
  'sequence allocation': {
    endsBy: [],
    queries: ['BEGIN', INSERT, "PREPARE TRANSACTION 'a'"],
    arrange: ({ options, server }) => {
      server.rows.set('ready_to_park', ['61', '61', 't', '16384']);
      Object.assign(options.commits, { twoPhase: { known: () => [] } });
      Object.assign(options.ddl, { sequences: { allocateUsed: never } });
    },
  },
  'decoder backlog': {
    endsBy: ['cancel'],
    queries: [INSERT],
    arrange: ({ options, server }) => {
      vi.spyOn(Transaction.prototype, 'age', 'get').mockReturnValue(1000);
      server.rows.set('waiting for logical decoding', ['0']);
      options.commits.beforePrepare = never;
    },
  },
  'router acknowledgment': {
    endsBy: [],
    queries: [`${INSERT} RETURNING wide`],
    arrange: ({ server }) =>
      server.rows
        .set('RETURNING wide', Array<string>(255).fill('x'.repeat(255)))
        .set('multimaster.probe(', ['on', '1']),
  },
  'commit protocol': { endsBy: [], queries: [INSERT], arrange: (bench) => (bench.later = never()) },
  'blocked replay': {
    endsBy: ['cancel', 'timeout'],
    queries: [INSERT],
    arrange: ({ options }) => (options.commits.begin = beginBlocked),
  },
  'notification delivery': {
    endsBy: [],
    queries: ['BEGIN', INSERT, 'LISTEN c', 'COMMIT'],
    arrange: ({ options, server }) => {
      server.rows.set('due_listening', ['+63']);
      options.commits.releaseNotifications = never;
    },
  },
};

const beginBlocked: Commits['begin'] = ({ onBlocked }) => {
  let decide: (outcome: CommitOutcome) => void = nothing;
  return {
    outcome: new Promise((resolve) => (decide = resolve)),
    prepared: () => onBlocked?.(),
    interrupt: (error, after) => void setTimeout(() => decide({ type: 'aborted', error }), after),
    lost: nothing,
  };
};

/** Returns a session that waits for this reason. */
async function waiting(reason: WaitReason, timeouts: Timeouts = ['0', '0'], idleTimeout = '0'): Promise<Bench> {
  const beginWait = vi.spyOn(Activity.prototype, 'beginWait');
  const bench = new Bench({
    readmissionTimeout: 600_000,
    hasLease: true,
    followsLocks: true,
    isRouted: reason === 'router acknowledgment',
  });
  bench.server.rows
    .set('SHOW lock_timeout', [timeouts[0]])
    .set('SHOW statement_timeout', [timeouts[1]])
    .set('SHOW idle_in_transaction_session_timeout', [idleTimeout])
    .set('has_function_privilege', ['f'])
    .set('SHOW', ['read committed']);
  CASES[reason].arrange(bench, timeouts);
  for (const sql of CASES[reason].queries) await bench.say(send.query(sql));
  expect(beginWait.mock.lastCall?.[0]).toBe(reason);
  return bench;
}

async function replyAfter(bench: Bench, milliseconds: number): Promise<string[]> {
  await vi.advanceTimersByTimeAsync(milliseconds);
  return bench.say();
}

const failure = ({ sqlstate, message }: PgError): unknown[] => [
  expect.stringContaining(`${sqlstate} ${message}`),
  expect.stringMatching(/^Z [IE]/),
];

describe.each(Object.keys(CASES) as WaitReason[])('the wait for %s', (reason) => {
  const [cancels, timesOut] = [CASES[reason].endsBy.includes('cancel'), CASES[reason].endsBy.includes('timeout')];

  it.each([0, 3000])(`${cancels ? 'ends by' : 'outlasts'} a cancel request after %i ms`, async (delay) => {
    const bench = await waiting(reason);
    expect(await replyAfter(bench, delay)).toEqual([]);
    expect(bench.engine.cancel()).toBe(cancels || reason === 'commit protocol');
    expect(await replyAfter(bench, 1)).toEqual(cancels ? failure(CANCELLED) : []);
  });

  it.each<[string, Timeouts, number, PgError]>([
    ['lock_timeout', ['500', '9000'], 500, LOCK_TIMEOUT],
    ['statement_timeout', ['0', '6000'], 6000, STATEMENT_TIMEOUT],
  ])(`${timesOut ? 'ends by' : 'outlasts'} %s`, async (_name, timeouts, limit, error) => {
    const bench = await waiting(reason, timeouts);
    expect(await replyAfter(bench, limit - 1)).toEqual([]);
    expect(await replyAfter(bench, 101)).toEqual(timesOut ? failure(error) : []);
  });
});

it.each([
  ['1999', ['hurry']],
  ['2000', []],
])('a wait with a timeout of %s ms sends the cluster %j', async (timeout, calls) => {
  const bench = await waiting('whole lease', [timeout, '0']);
  await replyAfter(bench, 200);
  expect(bench.tickets[0].calls).toEqual(calls);
});

it('a wait for the whole lease prevents the idle timeout without taking a snapshot', async () => {
  const bench = await waiting('whole lease', ['0', '0'], '1s');
  await replyAfter(bench, 4000);
  const statements = bench.server.executed.slice(1);
  expect(statements.length).toBeGreaterThan(30);
  expect(statements.filter((sql) => !sql.includes('SHOW'))).toEqual([]);
});

it.each([0, 3000])('a conflict after %i ms of waiting for the decoder rolls the transaction back', async (delay) => {
  const bench = await waiting('decoder backlog');
  await replyAfter(bench, delay);
  expect(bench.engine.abort(LOST.error)).toBe(true);
  expect(await bench.say()).toEqual(failure(LOST.error));
  expect([bench.begun, bench.server.executed.at(-1)]).toEqual([[], 'ROLLBACK']);
});

it('a cancel request does not end the wait of a later statement', async () => {
  const bench = await waiting('whole lease');
  bench.engine.cancel();
  await bench.say(send.query('ROLLBACK'), send.query('BEGIN'));
  expect(await bench.say(send.query(INSERT))).toEqual([]);
});

describe('after a cancel request in the retry queue, the next statement', () => {
  /** The session queues a second time after the step that precedes `sql`, and is cancelled there. */
  async function cancelAndRepeat(bench: Bench, sql: string): Promise<void> {
    bench.outcomes.push(LOST);
    await bench.say(send.query(INSERT));
    vi.spyOn(bench.options.commits, 'enterRetryQueue')
      .mockReturnValueOnce({ granted: true, end: nothing })
      .mockReturnValueOnce({ granted: false, end: nothing });
    expect(await bench.say(send.query(sql))).toEqual([]);
    bench.engine.cancel();
    expect(await bench.say()).toEqual(failure(CANCELLED));
    vi.clearAllMocks();
    await bench.say(send.query(sql));
  }

  it('waits for its own read barrier', async () => {
    const bench = new Bench();
    bench.server.rows.set("'multimaster.read_level'", ['strict', '', 'on']);
    await bench.say(send.query('SET multimaster.read_level = strict'));
    const barrier = vi.spyOn(bench.options.commits.reads, 'wait');
    await cancelAndRepeat(bench, 'SELECT 1');
    expect(barrier).toHaveBeenCalledOnce();
  });

  it('gets the current cluster state', async () => {
    const bench = new Bench();
    const outcome = vi.spyOn(bench.options.commits, 'outcome');
    await cancelAndRepeat(bench, CASES['cluster state'].queries[0]);
    expect(outcome).toHaveBeenCalledOnce();
  });
});

it('a cancel request reaches the statement of a pipeline that runs while the next one waits', async () => {
  const bench = new Bench();
  bench.options.classifier.classifyLater = never;
  bench.server.waits = 1;
  await bench.say(send.run(INSERT), send.run(CASES['parser thread'].queries[0]), send.sync());
  expect(bench.engine.cancel()).toBe(false);
});

it('a statement that locks whole tables is not retried after a cancel request', async () => {
  const bench = new Bench();
  bench.server.rows.set('TRUNCATE', []);
  bench.server.rows.set('multimaster.probe(', ['on', '1']);
  bench.later = new Promise((resolve) => setTimeout(resolve, 10, LOST));
  await bench.say(send.query('TRUNCATE t'));
  bench.engine.cancel();
  expect(await replyAfter(bench, 10)).toEqual(failure(CANCELLED));
  expect(bench.begun).toHaveLength(1);
});

it('the statement after a refused query of pg_prepared_xacts waits for its own read barrier', async () => {
  const bench = new Bench();
  const unavailable = new PgError('57P03', 'no leader');
  Object.assign(bench.options.commits, { twoPhase: { refresh: () => Promise.resolve(unavailable) } });
  bench.server.rows.set("'multimaster.read_level'", ['strict', '', 'on']);
  await bench.say(send.query('SET multimaster.read_level = strict'));
  expect(await bench.say(send.query('SELECT * FROM pg_prepared_xacts'))).toEqual(failure(unavailable));
  const barrier = vi.spyOn(bench.options.commits.reads, 'wait');
  await bench.say(send.query('SELECT 1'));
  expect(barrier).toHaveBeenCalledOnce();
});

it.for([
  'SELECT 1; SET multimaster.read_level = strict; SELECT 2',
  "SELECT 1; SELECT set_config('multimaster.read_level', 'strict', false); SELECT 2",
  'SET work_mem = 64; SET multimaster.read_level = strict; SELECT 2',
  'SET multimaster.read_level = strict; SET work_mem = 64; SELECT 2',
  'BEGIN; SELECT 1; SET LOCAL multimaster.read_level = strict; SET LOCAL work_mem = 64; SELECT 2; COMMIT',
])('the last SELECT waits for the read barrier in: %s', async (sql) => {
  const bench = new Bench();
  for (const [name, value] of Object.entries({ read_level: 'strict', read_after: '', write_lease: 'on' }))
    bench.server.rows.set(`SHOW multimaster.${name}`, [value]);
  const barrier = vi.spyOn(bench.options.commits.reads, 'wait');
  await bench.say(send.query(sql));
  expect(barrier).toHaveBeenCalledOnce();
});

it.for([
  ['SELECT 1', 'repeatable read', 'SELECT 2', 0],
  ['SELECT 1', 'repeatable read', 'COMMIT; SELECT 2', 1],
  ['SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT 1', 'read committed', 'SELECT 2', 1],
] as const)('after %s in %s, the strict read %s waits %i times', async ([sql, level, next, waits]) => {
  const bench = new Bench();
  bench.server.rows.set(`current_setting('multimaster.read_level'`, ['strict', '', 'on', 'read committed']);
  bench.server.rows.set('SHOW transaction_isolation', ['repeatable read']);
  for (const first of ['SET multimaster.read_level = strict', 'SELECT 1', 'BEGIN ISOLATION LEVEL REPEATABLE READ'])
    await bench.say(send.query(first));
  const barrier = vi.spyOn(bench.options.commits.reads, 'wait');
  await bench.say(send.query(sql));
  bench.server.rows.set('SHOW transaction_isolation', [level]);
  barrier.mockClear();
  await bench.say(send.query(next));
  expect(barrier).toHaveBeenCalledTimes(waits);
});

it('a statement is refused if the results that it needs from the proxy could not be stored', async () => {
  const bench = new Bench();
  bench.server.pauseBefore.push("SELECT pg_catalog.set_config('multimaster.answers'");
  await bench.say(send.query('SELECT multimaster.token()'));
  bench.interrupt();
  expect(await bench.say()).toEqual(failure(CANCELLED));
});

it('a long text is searched with pauses, also across the end of a slice', async () => {
  const bench = new Bench();
  bench.options.classifier.classifyLater = never;
  const isFound = (): boolean => bench.options.backend.usesLocalTimeouts;
  const said = bench.say(send.query(`SELECT '${'x'.repeat(4 * 2 ** 20 - 28)}'; SET LOCAL lock_timeout = 1`));
  expect(isFound()).toBe(false);
  await said;
  await expect.poll(isFound).toBe(true);
});
