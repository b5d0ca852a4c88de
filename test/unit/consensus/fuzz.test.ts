import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { LogCommand } from '../../../src/commit/core/types.ts';
import { decodeCommand, decodeSnapshot, encodeCommand, encodeSnapshot } from '../../../src/commit/log-codec.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { decodeRecord, encodeBatch, type LogRecord } from '../../../src/consensus/log-records.ts';
import { LogCorruption } from '../../../src/consensus/log-recovery.ts';
import { LogStore } from '../../../src/consensus/log-store.ts';
import type { Restored } from '../../../src/consensus/core/types.ts';
import { epoch, logIndex, nodeId, type Gid } from '../../../src/runtime/ids.ts';
import { damaged, holds, refusedProperly } from '../../support/fuzz.ts';
import { FakeDisk } from './fake-disk.ts';

const text = fc.string({ unit: fc.constantFrom('a', 'b', 'é', ':', '"'), maxLength: 9 });
const gid = text.map((name) => name as Gid);
const index = fc.maxSafeNat().map(logIndex);
const node = fc.integer({ min: 1, max: 63 }).map(nodeId);
const time = fc.maxSafeNat();
const session = { node, epoch: index.map((n) => epoch(n)), session: fc.nat(), request: fc.nat() };
const is = <T extends string>(type: T) => ({ type: fc.constant(type) });

const commands: fc.Arbitrary<LogCommand> = fc.oneof(
  fc.record({ ...is('commit'), gid, database: text, time, dependsOn: index, notify: fc.boolean() }),
  fc.record({
    ...is('commit'),
    gid,
    database: text,
    time,
    dependsOn: index,
    notify: fc.boolean(),
    members: fc.array(gid),
  }),
  fc.record({ ...is('admit'), node, previous: session.epoch, time }),
  fc.record({ ...is('exclude'), node, epoch: session.epoch, reason: text, time, slow: fc.boolean() }),
  fc.record({ ...is('voter'), node, memory: text, time }),
  fc.record({ ...is('lock'), ...session, lock: text, shared: fc.boolean(), wait: fc.boolean() }),
  fc.record({
    ...is('unlock'),
    ...session,
    locks: fc.option(fc.array(fc.tuple(text, fc.boolean())), { nil: undefined }),
  }),
  fc.record({ ...is('lock-waits'), ...session, blocks: fc.array(fc.nat()) }),
  fc.record({ ...is('free-locks'), node, epoch: session.epoch }),
  fc.record({ ...is('voters'), voters: fc.array(node) }),
  fc.record({ ...is('upgrade'), version: fc.nat() }),
  fc.record({ ...is('settings'), values: fc.record({ advisory_locks: fc.string() }, { noNullPrototype: true }) }),
  fc.record({ ...is('serializable-home'), node, epoch: session.epoch }),
);

describe('entries of the decision log', () => {
  it('are unchanged by encoding and decoding', async () => {
    await holds(commands, (command) => expect(decodeCommand(encodeCommand(command))).toEqual(command));
  });

  it('are refused with a clear error if they are damaged', async () => {
    await holds(damaged(commands.map((command) => Buffer.from(encodeCommand(command)))), (bytes) => {
      refusedProperly(() => decodeCommand(bytes));
    });
    const snapshot = Buffer.from(encodeSnapshot(new LogState().snapshot()));
    await holds(damaged(fc.constant(snapshot)), (bytes) => void refusedProperly(() => decodeSnapshot(bytes)));
  });
});

describe('records of the log', () => {
  const hardState = fc.record({ term: fc.maxSafeNat(), votedFor: fc.option(node) });
  const records: fc.Arbitrary<LogRecord> = fc.oneof(
    fc.record({ kind: fc.constant('header' as const), segment: fc.nat(), previousIndex: index, hardState }),
    fc.record({ kind: fc.constant('hardState' as const), hardState }),
    fc.record({ kind: fc.constant('truncate' as const), from: index }),
    fc.record({
      kind: fc.constant('entry' as const),
      entry: fc.record({ index, term: fc.maxSafeNat(), payload: fc.uint8Array({ maxLength: 50 }) }),
    }),
  );

  it('are read as they were written', async () => {
    await holds(fc.array(records, { minLength: 1, maxLength: 6 }), (written) => {
      const bytes = encodeBatch(written, 0);
      const read: LogRecord[] = [];
      for (let at = 0; at < bytes.length;) {
        const decoded = decodeRecord(bytes, at);
        if (decoded === null) throw new Error(`no record at ${at}`);
        read.push(decoded.record);
        at = decoded.next;
      }
      expect(read).toEqual(written);
    });
  });

  it('are rejected if they are damaged', async () => {
    const one = records.map((record) => encodeBatch([record], 0));
    await holds(fc.tuple(damaged(one), fc.nat({ max: 16 })), ([bytes, at]) => {
      refusedProperly(() => decodeRecord(bytes, at));
    });
  });
});

describe('the directory of a log', () => {
  const entry = (n: number) => ({ index: logIndex(n), term: 1, payload: new Uint8Array([n, n]) });
  const nothing = { hardState: null, truncateFrom: null, snapshot: null };

  /** Several segments and a snapshot; the last batch is entry 30 alone. */
  async function written(): Promise<FakeDisk> {
    const disk = new FakeDisk(1);
    const { store } = await LogStore.open('log', { disk, segmentBytes: 600 });
    await store.append({ ...nothing, hardState: { term: 1, votedFor: nodeId(2) }, entries: [entry(1)] });
    for (let n = 2; n <= 30; n++) await store.append({ ...nothing, entries: [entry(n)] });
    await store.compact({ index: logIndex(9), term: 1, state: new Uint8Array([9, 9, 9]) });
    await store.close();
    return disk;
  }

  /**
   * Expects the state that was written. Only the last batch may be missing, because a crash could have truncated it.
   */
  function expectTrue({ hardState, snapshot, entries }: Restored): void {
    expect(hardState).toEqual({ term: 1, votedFor: 2 });
    expect(snapshot).toEqual({ index: 9, term: 1, state: new Uint8Array([9, 9, 9]) });
    const last = entries.length + 9;
    expect(last).toBeGreaterThanOrEqual(29);
    expect(entries).toEqual(Array.from({ length: last - 9 }, (_, i) => entry(i + 10)));
  }

  it('is read as it was, or refused with the name of the damaged file', async () => {
    const files = (await written()).files();
    const byte = fc.tuple(fc.constantFrom(...files), fc.double({ min: 0, max: 1, maxExcluded: true, noNaN: true }));
    await holds(fc.tuple(byte, fc.integer({ min: 1, max: 255 })), async ([[file, place], change]) => {
      const disk = await written();
      const bytes = disk.bytes(file);
      bytes[Math.floor(place * bytes.length)] ^= change;
      try {
        const { store, restored } = await LogStore.open('log', { disk, segmentBytes: 600 });
        expectTrue(restored);
        await store.close();
      } catch (error) {
        if (!(error instanceof LogCorruption)) throw error;
        expect(error.message).toContain(file);
      }
    });
  });
});
