import { describe, expect, it } from 'vitest';
import { RecordReader } from '../../../../src/replication/apply/record-reader.ts';
import { StreamedTransactions } from '../../../../src/replication/decode/streamed-transactions.ts';
import type { Gid } from '../../../../src/runtime/ids.ts';
import * as m from '../messages.ts';

/**
 * Converts a message to its streamed form, in which the XID of its transaction or subtransaction follows the type byte.
 */
function within(xid: number, message: Buffer): Buffer {
  const head = Buffer.alloc(5);
  head[0] = message[0];
  head.writeUInt32BE(xid, 1);
  return Buffer.concat([head, message.subarray(1)]);
}

function control(type: string, ...xids: number[]): Buffer {
  const message = Buffer.alloc(1 + 4 * xids.length, type);
  xids.forEach((xid, i) => message.writeUInt32BE(xid, 1 + 4 * i));
  return message;
}

describe('transactions that are decoded while they run', () => {
  const kept = new Map<string, Buffer>();
  const offered = new Map<string, number>();
  const aborted = new Set<number>();
  /** The writers of the logical messages that the test expects a query for. */
  const writers: number[] = [];
  let names = 0;
  const streams = new StreamedTransactions(
    {
      begin: (name) => kept.set(name, Buffer.alloc(0)),
      beginUnnamed: () => {
        kept.set(`streamed:${++names}`, Buffer.alloc(0));
        return `streamed:${names}` as Gid;
      },
      truncate: (name, length) => kept.set(name, kept.get(name)!.subarray(0, length)),
      rename: (from, to) => kept.set(to, kept.get(from)!),
      offer: (name, length) => offered.set(name, length),
      interrupt: (name) => kept.delete(name),
      release: (name) => kept.delete(name),
    },
    (name, records) => kept.set(name, Buffer.concat([kept.get(name)!, records])),
    {
      writersOf: ({ length }) => {
        expect(writers.length).toBeGreaterThanOrEqual(length);
        return Promise.resolve(writers.splice(0, length));
      },
      abortedAmong: (xids) => Promise.resolve(new Set(xids.filter((xid) => aborted.has(xid)))),
    },
  );
  const piece = (xid: number, ...messages: Buffer[]) => {
    streams.start(control('S', xid), 0);
    const { current } = streams;
    if (current === undefined) throw new Error('nothing has begun');
    for (const message of messages) {
      const start = streams.unwrap(current, message, 0);
      current.records.add(message, start, message.length);
    }
    streams.stop();
    return current.name;
  };
  const end = (xid: number) => {
    const streamed = streams.end(xid)!;
    streamed.records.end();
    return [...new RecordReader().push(kept.get(streamed.name)!)].map(String);
  };
  const relation = m.relation(1, 'public', 't', [{ name: 'a', key: true }]);
  const row = (value: string) => m.insert(1, [value]);

  it('stay separate, and lose rolled-back subtransactions even if those are already spooled', () => {
    const large = 'x'.repeat(40_000);
    piece(10, within(10, relation), within(10, row('1')));
    piece(20, within(20, relation), within(20, row('other')));
    const name = piece(
      10,
      within(11, row('2')),
      within(12, row(large)),
      within(12, row(large)),
      within(12, row(large)),
    );
    expect(kept.get(name)!.length).toBeGreaterThan(0);
    void streams.abort(control('A', 10, 12), 0);
    piece(10, within(10, row('3')));
    void streams.abort(control('A', 10, 99), 0);
    // The Relation message is repeated, because the rollback could have removed the first copy.
    expect(end(10)).toEqual([relation, row('1'), row('2'), relation, row('3')].map(String));
    expect(end(20)).toEqual([relation, row('other')].map(String));
  });

  it('are offered only as far as no rollback to a savepoint can undo them', () => {
    const gid = 'pgmm:test:1:1:1:1' as Gid;
    const length = (...messages: Buffer[]): number => messages.reduce((sum, one) => sum + 4 + one.length, 0);
    piece(40, within(40, relation), within(40, row('1')), within(41, row('2')), within(42, row('3')));
    expect(streams.offer(40, gid, () => true)).toBe(true);
    expect(offered.get(gid)).toBe(length(relation, row('1')));
    void streams.abort(control('A', 40, 42), 0);
    piece(40, within(43, row('4')));
    expect(offered.get(gid)).toBe(length(relation, row('1')));
    piece(40, within(40, row('5')));
    const all = [relation, row('1'), row('2'), relation, row('4'), row('5')];
    expect(offered.get(gid)).toBe(length(...all));
    expect(end(40)).toEqual(all.map(String));
    expect(streams.offer(40, gid, () => true)).toBe(false);
  });

  it('lose the rows and messages of subtransactions whose abort is not reported', async () => {
    const children = Array.from({ length: 20 }, (_, i) => 53 + i);
    const undone = [within(50, m.logical('app', 'undone')), ...children.map((xid) => within(xid, row('undone')))];
    piece(50, within(50, relation), within(51, row('kept')), ...undone);
    for (const xid of [52, ...children]) aborted.add(xid);
    writers.push(52);
    await streams.dropAborted(50);
    expect(streams.dropAborted(50)).toBeUndefined();
    expect(end(50)).toEqual([relation, row('kept')].map(String));
  });

  it('cause no query if they have no subtransaction', () => {
    piece(80, within(80, relation), within(80, row('1')), within(80, m.logical('pgmm:gid', 'name')));
    expect(streams.dropAborted(80)).toBeUndefined();
  });

  it('leave nothing when they are rolled back', () => {
    const name = piece(30, within(30, relation), within(30, row('1')));
    expect(kept.has(name)).toBe(true);
    void streams.abort(control('A', 30, 30), 0);
    expect(streams.end(30)).toBeUndefined();
    expect(kept.has(name)).toBe(false);
  });
});
