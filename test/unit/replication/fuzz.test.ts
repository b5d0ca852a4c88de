import * as fc from 'fast-check';
import { afterAll, describe, expect, it } from 'vitest';
import { RecordReader } from '../../../src/replication/apply/record-reader.ts';
import { sessionsOf } from '../../../src/replication/apply/session-messages.ts';
import { SentRows } from '../../../src/replication/apply/rows/sent-rows.ts';
import { isUngroupable } from '../../../src/replication/decode/ungroupable.ts';
import { FrameSplitter, encodeData, encodeFrame } from '../../../src/features/reclone/logical-copy/frames.ts';
import { readLogicalMessage, readRelation, readTruncate } from '../../../src/replication/pgoutput/messages.ts';
import { TupleOffsets } from '../../../src/replication/pgoutput/tuple-offsets.ts';
import { readRowChange } from '../../../src/replication/pgoutput/tuples.ts';
import { decodeLocks, encodeLocks } from '../../../src/replication/row-locks/lock-record.ts';
import { WalReader } from '../../../src/replication/row-locks/wal-reader.ts';
import { readWalRecord } from '../../../src/replication/row-locks/wal-record.ts';
import { openSpool } from '../../support/spool.ts';
import { TransactionRecords } from '../../../src/replication/decode/transaction-records.ts';
import { DdlMessages, unverifiedOrdinal } from '../../../src/catalog/ddl-message.ts';
import { SequenceMessages } from '../../../src/catalog/sequence-message.ts';
import type { Gid } from '../../../src/runtime/ids.ts';
import { cut, cuts, damaged, holds, refusedProperly } from '../../support/fuzz.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { insert, logical, relation, remove, truncate, update, type Cell } from './messages.ts';

const name = fc.string({ unit: fc.constantFrom('a', 'b', 'é', ' ', '"', '_'), maxLength: 8 });
const cell: fc.Arbitrary<Cell> = fc.oneof(
  fc.uint8Array({ maxLength: 12 }).map((bytes) => Buffer.from(bytes)),
  fc.constantFrom(null, undefined),
);
const row = fc.array(cell, { maxLength: 40 });
const kind = fc.constantFrom('K' as const, 'O' as const);
const id = fc.integer({ min: 1, max: 3 });

const messages = fc.oneof(
  fc.tuple(id, name, name, fc.array(fc.record({ name, key: fc.boolean() }))).map((all) => relation(...all)),
  fc.tuple(id, row).map((all) => insert(...all)),
  fc.tuple(id, row, fc.option(fc.record({ kind, row }), { nil: undefined })).map((all) => update(...all)),
  fc.tuple(id, kind, row).map((all) => remove(...all)),
  fc.tuple(fc.array(id), fc.integer({ min: 0, max: 3 })).map((all) => truncate(...all)),
  fc.tuple(fc.constantFrom('pgmm:rows', 'pgmm:session', 'pgmm:gid', 'x'), name).map((all) => logical(...all)),
);
const framed = (record: Buffer): Buffer => {
  const length = Buffer.alloc(4);
  length.writeUInt32BE(record.length);
  return Buffer.concat([length, record]);
};
const records = fc.array(messages, { maxLength: 6 }).map((all) => Buffer.concat(all.map(framed)));

describe('what PostgreSQL sends of a transaction', () => {
  it('is read as it was written', async () => {
    await holds(fc.tuple(id, row, kind, row), ([relationId, now, how, before]) => {
      const values = (cells: readonly Cell[]) => cells.map((one) => (typeof one === 'string' ? Buffer.from(one) : one));
      const bytes = update(relationId, now, { kind: how, row: before });
      const change = { type: 'update', relation: relationId, oldIsKey: how === 'K' };
      expect(readRowChange(bytes)).toEqual({ ...change, old: values(before), row: values(now) });
      const places = new TupleOffsets();
      expect(places.read(bytes, places.read(bytes, 6) + 1)).toBe(bytes.length);
    });
    await holds(fc.tuple(name, name), ([prefix, content]) => {
      const text = readLogicalMessage(logical(prefix, content));
      expect([text.prefix, text.content.toString()]).toEqual([prefix, content]);
    });
  });

  it('is refused with a clear error if it is damaged', async () => {
    await holds(damaged(messages), (bytes) => {
      for (const read of [readRowChange, readRelation, readTruncate, readLogicalMessage])
        refusedProperly(() => read(bytes));
      refusedProperly(() => new TupleOffsets().read(bytes, 6));
      refusedProperly(() => {
        const own = new TransactionRecords(() => undefined);
        own.begin(true);
        own.add(relation(1, 'public', 't', [{ name: 'a' }]), 0, relation(1, 'public', 't', [{ name: 'a' }]).length);
        own.add(bytes, 0, bytes.length);
        own.end();
      });
    });
  });

  it('allocates no memory for an unverified count', () => {
    const many = truncate([1], 0);
    many.writeUInt32BE(0xfffffff0, 1);
    expect(() => readTruncate(many)).toThrow('damaged');
  });
});

describe('the changes of a transaction', () => {
  const read = (pieces: readonly Buffer[]): string[] => {
    const reader = new RecordReader();
    const found = pieces.flatMap((piece) => [...reader.push(piece)].map((one) => one.toString('hex')));
    try {
      reader.finish();
    } catch {
      found.push('unfinished');
    }
    return found;
  };

  it('are the same however they arrive', async () => {
    await holds(fc.tuple(fc.oneof(records, damaged(records)), cuts), ([bytes, places]) => {
      expect(read(cut(bytes, places))).toEqual(read([bytes]));
    });
  });

  it('are classified or cleanly refused if they are damaged', async () => {
    await holds(damaged(records), (bytes) => {
      refusedProperly(() => isUngroupable(bytes));
      refusedProperly(() => sessionsOf(bytes));
    });
  });
});

describe('the spool', () => {
  const directory = makeTempDir('spool');
  afterAll(() => removeTempDir(directory));

  /** The size of an append, which occasionally exceeds the spool's write buffer. */
  const size = fc.oneof({ weight: 5, arbitrary: fc.nat(40) }, { weight: 1, arbitrary: fc.nat(1_500_000) });
  const step = fc.oneof(
    { weight: 5, arbitrary: fc.record({ what: fc.constant('append' as const), size }) },
    {
      weight: 1,
      arbitrary: fc.record({ what: fc.constant('truncate' as const), to: fc.double({ min: 0, max: 1, noNaN: true }) }),
    },
    { weight: 1, arbitrary: fc.record({ what: fc.constant('settle' as const) }) },
    { weight: 1, arbitrary: fc.record({ what: fc.constant('begin' as const) }) },
  );
  const limits = fc.record({ inline: fc.constantFrom(0, 30, 1 << 21), memory: fc.constantFrom(0, 100, 1 << 22) });

  it('returns its input unchanged, wherever it is stored and however it is read', async () => {
    await holds(
      fc.tuple(limits, fc.array(step, { maxLength: 12 }), fc.integer({ min: 1, max: 20 })),
      async ([sizes, steps, parts]) => {
        const spool = await openSpool({ directory, ...sizes });
        const gid = 'pgmm:test:1:1:1' as Gid;
        let expected = Buffer.alloc(0);
        let count = 0;
        spool.begin(gid);
        for (const one of steps) {
          if (one.what === 'append') {
            const bytes = Buffer.alloc(one.size, ++count);
            spool.append(gid, bytes);
            expected = Buffer.concat([expected, bytes]);
          } else if (one.what === 'truncate') {
            expected = expected.subarray(0, Math.floor(one.to * expected.length));
            spool.truncate(gid, expected.length);
          } else if (one.what === 'begin') {
            spool.begin(gid);
            expected = Buffer.alloc(0);
          } else {
            await spool.settled(gid);
          }
        }
        const whole = spool.complete(gid);
        if (whole !== undefined) expect(whole.equals(expected)).toBe(true);
        const limit = Math.ceil(expected.length / parts) + 1;
        const pieces: Buffer[] = [];
        for (let at = 0, isLast = false; !isLast; at += pieces.at(-1)!.length) {
          const { bytes, last } = await spool.read(gid, at, limit);
          pieces.push(bytes);
          isLast = last;
        }
        expect(Buffer.concat(pieces).equals(expected)).toBe(true);
        spool.release(gid);
        expect(spool.usage.memory).toBe(0);
      },
    );
  });
});

describe('messages that any role may write', () => {
  const secret = 'a secret of the cluster';
  const texts = fc.oneof(
    fc.string().map((text) => Buffer.from(text)),
    fc.json().map((text) => Buffer.from(text)),
    damaged(name.map((sql) => Buffer.from(new DdlMessages(secret).encode('g', 1, statement(sql))))),
  );
  const statement = (sql: string) => ({ statement: sql, role: 'r', sessionRole: 'r', settings: {} });

  it('are ignored unless a proxy has signed them', async () => {
    await holds(texts, (content) => {
      const genuine = new DdlMessages(secret).encode('g', 1, statement('x'));
      fc.pre(content.toString() !== genuine);
      const ordinal = unverifiedOrdinal(content);
      if (ordinal !== undefined) expect(Number.isSafeInteger(ordinal)).toBe(true);
      const decoded = new DdlMessages(secret).decode(content, 'g', 1);
      if (decoded !== undefined) expect(new DdlMessages(secret).encode('g', 1, decoded)).toBe(content.toString());
      expect(new SequenceMessages(secret).replay(content, 'g')).toBeUndefined();
    });
  });

  it('about rows of another relation cause no exception, whatever they contain', async () => {
    await holds(texts, (content) => {
      const sent = new SentRows();
      sent.message(Buffer.from('["public","t"]'));
      expect(() => sent.message(content)).not.toThrow();
    });
  });
});

describe('WAL of row locks', () => {
  const locks = fc.record({
    tables: fc.array(fc.record({ schema: name, table: name, mode: name })),
    rows: fc.constant([]),
  });

  it('yields the locked rows, or is refused', async () => {
    await holds(locks, (given) => expect(decodeLocks(encodeLocks(given).subarray(4))).toEqual(given));
    await holds(damaged(locks.map((given) => encodeLocks(given).subarray(4))), (bytes) => {
      refusedProperly(() => decodeLocks(bytes));
    });
  });

  /** A record with one block of a relation, and its main data. */
  const walRecord = fc.tuple(fc.nat(), fc.uint8Array({ maxLength: 80 })).map(([xid, data]) => {
    const head = Buffer.alloc(24 + 20 + 2);
    head.writeUInt32LE(head.length + data.length, 0);
    head.writeUInt32LE(xid, 4);
    head.set([0x30, 10], 16);
    head.set([0, 0, 0, 0], 24);
    for (const [i, number] of [1663, 5, 16384, 7].entries()) head.writeUInt32LE(number, 28 + 4 * i);
    head.set([255, data.length], 44);
    return Buffer.concat([head, data]);
  });

  it('is read record by record, or refused', async () => {
    await holds(walRecord, (bytes) => {
      const { blocks, data } = readWalRecord(bytes);
      expect(blocks.get(0)).toEqual({ file: { tablespace: 1663, database: 5, node: 16384 }, number: 7 });
      expect(data).toEqual(bytes.subarray(46));
    });
    await holds(damaged(walRecord), (bytes) => {
      refusedProperly(() => readWalRecord(Buffer.concat([bytes, Buffer.alloc(Math.max(0, 24 - bytes.length))])));
    });
    const page = fc.array(walRecord, { maxLength: 9 }).map((all) => {
      const head = Buffer.alloc(24);
      head.writeUInt16LE(0xd118);
      head.writeBigUInt64LE(8192n, 8);
      const padded = all.map((one) => Buffer.concat([one, Buffer.alloc(-one.length & 7)]));
      return Buffer.concat([head, ...padded]).subarray(0, 8192);
    });
    await holds(fc.oneof(page, damaged(page)), (bytes) => {
      refusedProperly(() => {
        for (const record of new WalReader(8192n).push(bytes)) refusedProperly(() => readWalRecord(record));
      });
    });
  });
});

describe('a logical copy', () => {
  const frames = fc
    .array(
      fc.oneof(
        name.map((sql) => encodeFrame({ type: 'sql', sql })),
        fc.uint8Array({ maxLength: 50 }).map(encodeData),
      ),
    )
    .map((all) => Buffer.concat(all));
  const read = (pieces: readonly Buffer[]): string[] => {
    const splitter = new FrameSplitter();
    return pieces.flatMap((piece) => splitter.push(Buffer.from(piece)).map((frame) => JSON.stringify(frame)));
  };

  it('is reassembled from frames however it is split, and other input is refused', async () => {
    await holds(fc.tuple(frames, cuts), ([bytes, places]) => expect(read(cut(bytes, places))).toEqual(read([bytes])));
    await holds(damaged(frames), (bytes) => void refusedProperly(() => read([bytes])));
  });
});
