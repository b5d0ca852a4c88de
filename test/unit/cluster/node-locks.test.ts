import pino from 'pino';
import { describe, expect, it } from 'vitest';
import type { NodeEvent } from '../../../src/cluster/core/types.ts';
import { NodeLocks } from '../../../src/cluster/advisory-locks/node-locks.ts';
import type { NodeLocksOptions } from '../../../src/cluster/advisory-locks/node-locks.ts';
import { waitFor } from '../../support/wait-for.ts';
import { logIndex } from '../../../src/runtime/ids.ts';
import type { PgError } from '../../../src/runtime/errors.ts';

function setUp(more: Partial<NodeLocksOptions> = {}) {
  const events: NodeEvent[] = [];
  const lease = { end: Infinity };
  const waits = new Map<number, number[]>();
  const locks = new NodeLocks({
    step: (event) => events.push(event),
    validUntil: () => lease.end,
    readIndex: () => Promise.resolve(logIndex(7)),
    lockWaits: () => Promise.resolve(waits),
    connect: () => Promise.reject(new Error('there is no PostgreSQL')),
    elsewhere: () => new Map(),
    changed: () => logIndex(0),
    committed: () => logIndex(0),
    log: pino({ level: 'silent' }),
    ...more,
  });
  return { events, lease, locks, waits };
}

const NO_TIMEOUTS = { wait: true, lockTimeout: 0, statementTimeout: 0, deadlockTimeout: 60_000, backend: 100 };

describe('advisory locks of the sessions of a node', () => {
  it('belong to a database', () => {
    const { events, locks } = setUp();
    for (const database of ['a', 'b'])
      locks.open(database, () => undefined).acquire('1,2', false, NO_TIMEOUTS, () => undefined);
    expect(events).toMatchObject([
      { type: 'lock-request', request: { session: 1, lock: 'a:1,2' } },
      { type: 'lock-request', request: { session: 2, lock: 'b:1,2' } },
    ]);
  });

  it.each([
    ['app', '1'],
    ['app:test', '2'],
  ])('of other nodes are taken only in their own database, %s', async (database, key) => {
    const asked: string[] = [];
    const ask = (sql: string) => {
      asked.push(sql);
      return Promise.resolve({ rows: [{ c0: true }] });
    };
    const { locks } = setUp({
      connect: () => Promise.resolve({ ask, end: () => Promise.resolve(), once: () => undefined }),
      elsewhere: () => new Map(['app:1', 'app:test:2'].map((name) => [name, { exclusive: true }])),
    });
    const session = locks.open(database, () => undefined);
    await new Promise<void>((wake) => {
      session.unforeseen({ backend: 100, wake, granted: () => undefined, failed: () => undefined });
    });
    session.close();
    expect(asked).toEqual([`SELECT pg_catalog.pg_try_advisory_lock('${key}'::pg_catalog.int8) AS c0`]);
  });

  it('are not reported after the lease has expired', () => {
    const { events, locks } = setUp();
    const wait = locks.open('a', () => undefined).acquire('1', false, NO_TIMEOUTS, () => undefined);
    locks.perform({ type: 'lock-answer', session: 1, answer: { type: 'granted', until: 0 } });
    expect(wait.result).toBeUndefined();
    expect(events.at(-1)).toEqual({ type: 'lock-late', session: 1 });
    locks.perform({ type: 'lock-answer', session: 1, answer: { type: 'granted', until: Infinity } });
    expect(wait.result).toBe('granted');
  });

  it('are withdrawn when the wait ends otherwise', async () => {
    const { events, locks } = setUp();
    const session = locks.open('a', () => undefined);
    await new Promise<void>((resolve) => {
      const wait = session.acquire('1', true, { ...NO_TIMEOUTS, lockTimeout: 1 }, () => {
        expect(wait.result).toMatchObject({ sqlstate: '55P03' });
        resolve();
      });
    });
    expect(events.at(-1)).toEqual({ type: 'lock-request', request: { type: 'withdraw', session: 1 } });
    session.close();
    expect(events.at(-1)).toEqual({ type: 'lock-request', request: { type: 'close', session: 1 } });
  });

  it('query PostgreSQL for the sessions that a waiting session blocks, directly or indirectly', async () => {
    const { events, locks, waits } = setUp();
    const answer = { type: 'granted', until: Infinity } as const;
    const open = (backend: number, deadlockTimeout = 60_000) =>
      locks
        .open('a', () => undefined)
        .acquire('1', false, { ...NO_TIMEOUTS, backend, deadlockTimeout }, () => undefined);
    for (const session of [1, 2, 3]) {
      open(100 + session);
      locks.perform({ type: 'lock-answer', session, answer });
    }
    waits.set(101, [900]).set(900, [104, 0]).set(102, [103]).set(103, [102]);
    const wait = open(104, 1);
    const blockReports = () => events.filter((one) => one.type === 'lock-request' && one.request.type === 'blocks');
    await waitFor('it is overdue', () => blockReports().length > 1);
    expect(blockReports()[0]).toEqual({ type: 'lock-request', request: { type: 'blocks', session: 4, blocks: [1] } });
    locks.perform({ type: 'lock-answer', session: 4, answer });
    expect(wait.result).toBe('granted');
  });

  it('end their session when their lease expires', () => {
    const { lease, locks } = setUp();
    const lost: PgError[] = [];
    const session = locks.open('a', (error) => lost.push(error));
    expect(session.areLocksValid).toBe(true);
    lease.end = 0;
    expect(session.areLocksValid).toBe(false);
    locks.perform({ type: 'locks-lost', session: 1, reason: 'it is gone' });
    expect(lost).toMatchObject([{ sqlstate: '57P01', severity: 'FATAL', detail: 'This node: it is gone.' }]);
  });

  it('ask for the read index, and report the time of the request', async () => {
    const { events, locks } = setUp();
    locks.perform({ type: 'confirm-locks', sentAt: 5 });
    await Promise.resolve().then(() => Promise.resolve());
    expect(events).toEqual([{ type: 'locks-confirmed', sentAt: 5, index: 7 }]);
  });

  it('are requested in the log for a statement that began during a query for other waiters', async () => {
    const asked: ((rows: Record<string, unknown>[]) => void)[] = [];
    const connection = {
      ask: (sql: string) =>
        sql.includes('pg_blocking_pids')
          ? new Promise<{ rows: Record<string, unknown>[] }>((resolve) => asked.push((rows) => resolve({ rows })))
          : Promise.resolve({ rows: [{ c0: true }] }),
      end: () => Promise.resolve(),
      once: () => undefined,
    };
    const { events, locks } = setUp({
      connect: () => Promise.resolve(connection),
      elsewhere: () => new Map([['a:1', { exclusive: true }]]),
    });
    const follow = (backend: number) => {
      const options = { backend, wake: () => undefined, granted: () => undefined, failed: () => undefined };
      return locks.open('a', () => undefined).unforeseen(options);
    };
    const first = follow(101);
    // Wait only for microtasks, so that the statement ends before the first poll of PostgreSQL.
    while (!first.ready) await Promise.resolve();
    first.end();
    await waitFor('PostgreSQL is asked who waits', () => asked.length === 1);
    follow(102);
    asked[0]([]);
    await waitFor('it is asked again', () => asked.length === 2);
    asked[1]([{ pid: 102, lock: '0 1 1 ExclusiveLock' }]);
    await waitFor('it waits in the log', () => events.length > 0);
    expect(events).toMatchObject([{ type: 'lock-request', request: { type: 'acquire', session: 2, lock: 'a:1' } }]);
  });
});
