import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { ControlClient } from '../../../../src/postgres/control-client.ts';
import type { Decoder } from '../../../../src/replication/decode/decoder.ts';
import { LiveReader } from '../../../../src/replication/decode/live-reader.ts';
import { PgError } from '../../../../src/runtime/errors.ts';
import { formatLsn, lsn, ZERO_LSN } from '../../../../src/runtime/ids.ts';
import { createLogger } from '../../../../src/runtime/log.ts';

beforeEach(() => {
  vi.useFakeTimers();
  // The reader suspends for a random time. Fix that time, or two short suspensions could occur where the tests expect
  // one.
  vi.spyOn(Math, 'random').mockReturnValue(0.5);
});
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

/** Creates a reader whose fake decoders reach the end of the WAL immediately. */
function setUp({ maySuspend = true } = {}) {
  const state = {
    wal: 100n,
    /** The LSN that the walsender has sent, if it lags behind `wal`. */
    sent: undefined as bigint | undefined,
    changedRows: null as string | null,
    asked: 0,
    progress: 0,
    started: 0,
    stopped: 0,
    isIdle: true,
    hasWriters: false,
    refusals: 0,
    closed: [] as Error[],
  };
  const reader = new LiveReader({
    database: 'app',
    maySuspend,
    receivedBefore: ZERO_LSN,
    log: createLogger('silent'),
    control: {
      ask: () => {
        state.asked += 1;
        return Promise.resolve({
          rows: [{ sent: formatLsn(lsn(state.sent ?? state.wal)), flushed: formatLsn(lsn(state.wal)) }],
        });
      },
    } as unknown as ControlClient,
    decoding: () => void (state.progress += 1),
    flushed: () => Promise.resolve(lsn(state.wal)),
    changedRows: () => Promise.resolve(state.changedRows),
    hasWriters: () => Promise.resolve(state.hasWriters),
    decoder: (_slot, closed) => {
      const read = lsn(state.wal);
      const decoder = {
        start: () => {
          if (state.refusals === 0) return Promise.resolve(void (state.started += 1));
          state.refusals -= 1;
          return Promise.reject(new PgError('53300', 'too many walsenders'));
        },
        stop: () => {
          state.stopped += 1;
          closed(new Error('the connection has ended'));
        },
        get isIdle() {
          return state.isIdle;
        },
        received: read,
      };
      return decoder as unknown as Decoder;
    },
    closed: (error) => void state.closed.push(error),
  });
  return { state, reader };
}

const seconds = (count: number) => vi.advanceTimersByTimeAsync(count * 1000);

it('is suspended without writes, except for occasional polls, and resumes at once for a write', async () => {
  const { state, reader } = setUp();
  await reader.begin('slot');
  expect(reader.hasReadWal).toBe(true);
  await seconds(9);
  expect(reader.isSuspended).toBe(false);
  await seconds(2);
  expect([reader.isSuspended, state.started, state.stopped]).toEqual([true, 1, 1]);
  state.wal = 200n;
  expect(reader.received).toBe(100n);
  await seconds(32);
  expect([reader.isSuspended, state.started, reader.received]).toEqual([true, 2, 200n]);
  reader.expect();
  await seconds(0);
  expect([reader.isSuspended, state.started]).toEqual([false, 3]);
  expect(state.closed).toEqual([]);
  reader.stop();
});

it('stays active while transactions are in progress', async () => {
  const { state, reader } = setUp();
  await reader.begin('slot');
  state.hasWriters = true;
  await seconds(30);
  expect(reader.isSuspended).toBe(false);
  state.hasWriters = state.isIdle = false;
  await seconds(30);
  expect(reader.isSuspended).toBe(false);
  state.isIdle = true;
  await seconds(2);
  expect(reader.isSuspended).toBe(true);
  reader.stop();
  const firstDatabase = setUp({ maySuspend: false });
  await firstDatabase.reader.begin('slot');
  await seconds(60);
  expect(firstDatabase.reader.isSuspended).toBe(false);
  firstDatabase.reader.stop();
});

it('waits for a walsender when all are in use', async () => {
  const { state, reader } = setUp();
  await reader.begin('slot');
  await seconds(11);
  state.refusals = 3;
  reader.expect();
  await seconds(0.5);
  expect([reader.isSuspended, state.started]).toEqual([true, 1]);
  await seconds(0.5);
  expect([reader.isSuspended, state.started, state.closed]).toEqual([false, 2, []]);
  reader.stop();
});

it('reports a lagging walsender that makes progress silently, but none that hangs or keeps up', async () => {
  const { state, reader } = setUp({ maySuspend: false });
  await reader.begin('slot');
  for (state.sent = 10n; state.sent < 60n; state.sent += 10n) await seconds(1);
  await seconds(1);
  expect(state.progress).toBe(5);
  await seconds(60);
  expect(state.progress).toBe(5);
  state.sent = undefined;
  for (; state.wal < 105n; state.wal += 1n) {
    reader.expect();
    await seconds(1);
  }
  await seconds(1);
  const { asked } = state;
  await seconds(60);
  expect(state).toMatchObject({ progress: 5, asked });
  reader.stop();
});

it('starts a walsender only after row changes, much unread WAL, or a long interval', async () => {
  const { state, reader } = setUp();
  state.changedRows = '7';
  await reader.begin('slot');
  await seconds(200);
  expect(state.started).toBe(1);
  state.changedRows = '8';
  await seconds(100);
  expect(state.started).toBe(2);
  state.wal += 2n ** 30n;
  await seconds(100);
  expect(state.started).toBe(3);
  await seconds(620);
  expect(state.started).toBeGreaterThan(3);
  reader.stop();
});
