import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Backlog } from '../../../../src/replication/decode/backlog.ts';
import { ExpressDeliveries } from '../../../../src/replication/decode/express-deliveries.ts';
import type { ExpressHandlers } from '../../../../src/replication/decode/express-reader.ts';
import type { Streamed } from '../../../../src/replication/decode/streamed-transactions.ts';
import { PgError } from '../../../../src/runtime/errors.ts';
import { lsn, type Gid, type Lsn } from '../../../../src/runtime/ids.ts';
import { createLogger } from '../../../../src/runtime/log.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Transaction IDs, which also serve as the process IDs of their backends. */
const [LARGE, SMALL] = [10, 11];
const megabytes = (count: number): Lsn => lsn(BigInt(count) << 20n);

/** Watches a decoder that is 100 MB behind, and advances by `speed` megabytes with each sample. */
async function setUp(prepared: number[], hasOrigin = false) {
  const state = { sent: 0, flushed: 100, speed: 1, prepared, large: [LARGE], starts: [] as Lsn[], running: 0 };
  const logSnapshot = vi.fn(() => Promise.resolve());
  const readers: ExpressHandlers[] = [];
  const backlog = new Backlog({
    database: 'app',
    slot: () => 'slot',
    log: createLogger('silent'),
    isAwaited: () => true,
    decoder: () => ({
      large: state.large.map((xid) => ({ xid, hasOrigin }) as Streamed),
      received: megabytes(0),
      deliver: vi.fn(),
      confirm: vi.fn(),
    }),
    express: (from, handlers) => {
      readers.push(handlers);
      state.starts.push(from);
      return { start: () => void (state.running += 1), stop: () => void (state.running -= 1) };
    },
    queries: {
      logSnapshot,
      transactionOf: (xid) => Promise.resolve({ xid, spilled: 0 }),
      sample: () => {
        state.sent = Math.min(state.sent + state.speed, state.flushed);
        return Promise.resolve({
          sent: megabytes(state.sent),
          flushed: megabytes(state.flushed),
          prepared: state.prepared.map((xid) => ({ xid, gid: String(xid) as Gid })),
          canLogSnapshot: true,
        });
      },
    },
  });
  backlog.watch();
  await vi.advanceTimersByTimeAsync(500);
  return { state, backlog, logSnapshot, readers };
}

async function resolvesWithin(milliseconds: number, promise: Promise<void>): Promise<boolean> {
  const resolved = vi.fn();
  void promise.then(resolved);
  await vi.advanceTimersByTimeAsync(milliseconds);
  return resolved.mock.calls.length > 0;
}

it('does not delay a large transaction that no other commit waits behind', async () => {
  const { state, backlog } = await setUp([]);
  expect(await resolvesWithin(0, backlog.beforePrepare(LARGE))).toBe(true);
  expect(state.starts).toEqual([]);
});

it('starts the express reader after the PREPARE of a large transaction, and cleans up at its end', async () => {
  const { state, logSnapshot } = await setUp([LARGE]);
  expect(state.starts).toEqual([]);
  Object.assign(state, { prepared: [LARGE, SMALL], flushed: 101 });
  await vi.advanceTimersByTimeAsync(200);
  expect(state.starts).toEqual([megabytes(100)]);
  Object.assign(state, { prepared: [], large: [] });
  await vi.advanceTimersByTimeAsync(10_000);
  expect([state.running, vi.getTimerCount()]).toEqual([0, 0]);
  expect(logSnapshot).toHaveBeenCalled();
});

it.each([
  ['57P01', 2],
  ['53100', 1],
])('after error %s, has started %i express readers for the same large transaction', async (sqlstate, count) => {
  const { state, backlog, readers } = await setUp([SMALL]);
  state.speed = 0;
  readers[0].failed(new PgError(sqlstate, 'failed'));
  await vi.advanceTimersByTimeAsync(10_000);
  expect(readers).toHaveLength(count);
  Object.assign(state, { sent: 100, prepared: [], large: [] });
  await vi.advanceTimersByTimeAsync(1000);
  Object.assign(state, { flushed: 200, prepared: [SMALL], large: [LARGE] });
  backlog.watch();
  await vi.advanceTimersByTimeAsync(500);
  expect(readers).toHaveLength(count + 1);
});

it('delays only the PREPARE of the large transaction, until the decoder has caught up', async () => {
  const { state, backlog } = await setUp([SMALL]);
  expect(await resolvesWithin(0, backlog.beforePrepare(SMALL))).toBe(true);
  const ready = backlog.beforePrepare(LARGE);
  expect([await resolvesWithin(4000, ready), state.running]).toEqual([false, 1]);
  expect([await resolvesWithin(1000, ready), state.running]).toEqual([true, 0]);
});

it.each([
  ['is stuck', { speed: 0 }],
  ['never catches up', { flushed: 1e6 }],
])('ends that delay if the decoder %s', async (_name, change) => {
  const { state, backlog } = await setUp([SMALL]);
  const ready = backlog.beforePrepare(LARGE);
  expect(await resolvesWithin(100, ready)).toBe(false);
  Object.assign(state, change);
  expect(await resolvesWithin(10_000, ready)).toBe(true);
});

it.each([true, false])('delays a replay briefly if the decoder receives replayed rows: %s', async (hasOrigin) => {
  const ready = (await setUp([], hasOrigin)).backlog.beforePiece();
  expect([await resolvesWithin(100, ready), await resolvesWithin(500, ready)]).toEqual([!hasOrigin, true]);
});

it('remembers a delivered transaction until the decoder passes it, and keeps the slot before a needed one', () => {
  const [first, second] = ['a', 'b'] as Gid[];
  const deliveries = new ExpressDeliveries();
  deliveries.add({ gid: first, before: lsn(10n), end: lsn(20n) });
  deliveries.add({ gid: second, before: lsn(30n), end: lsn(40n) });
  deliveries.finish(second);
  deliveries.forgetUpTo(lsn(39n));
  expect([deliveries.has(first), deliveries.has(second), deliveries.confirmable(lsn(39n))]).toEqual([false, true, 10n]);
  deliveries.finish(first);
  expect(deliveries.confirmable(lsn(39n))).toBe(39n);
});
