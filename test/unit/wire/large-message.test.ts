import { expect, it } from 'vitest';
import { RecordReader } from '../../../src/replication/apply/record-reader.ts';
import { TransactionRecords } from '../../../src/replication/decode/transaction-records.ts';
import { FrontendWriter } from '../../../src/wire/frontend.ts';
import { LARGE } from '../../../src/wire/large-message.ts';

const filled = (length: number, byte: number): Buffer => Buffer.alloc(length, byte);

it('a large message is read record by record, however it is split', () => {
  const records = [filled(3, 1), filled(LARGE + 5, 2), filled(0, 0), filled(2 * LARGE, 3), filled(7, 4)];
  const length = (record: Buffer) => Buffer.from(Uint32Array.of(record.length).buffer).swap32();
  const bytes = Buffer.concat(records.flatMap((record) => [length(record), record]));
  for (const size of [1000, 64 * 1024, LARGE + 9, bytes.length]) {
    const reader = new RecordReader();
    const read: Buffer[] = [];
    for (let at = 0; at < bytes.length; at += size) read.push(...reader.push(bytes.subarray(at, at + size)));
    reader.finish();
    expect(read.map((record) => record.equals(records[read.indexOf(record)]))).toEqual(records.map(() => true));
  }
});

it('a large message is written as a parameter without being copied', () => {
  const value = filled(LARGE, 5);
  const write = () =>
    new FrontendWriter(16)
      .run('SELECT 1')
      .run('SELECT $1, $2', [value, filled(3, 6)])
      .sync();
  const parts = write().takeParts();
  expect(parts).toContain(value);
  expect(Buffer.concat(parts).equals(write().take())).toBe(true);
  const small = new FrontendWriter().run('SELECT $1', [filled(LARGE - 1, 5)]);
  expect(small.takeParts()).toHaveLength(1);
  expect(small.takeParts()[0]).toHaveLength(0);
});

it('a large message is passed on after its length, without being copied', () => {
  const handed: Buffer[] = [];
  const records = new TransactionRecords((bytes) => handed.push(bytes));
  records.begin(true);
  // A logical message, as pgoutput writes it: flags, position, prefix, length and content.
  const message = Buffer.concat([Buffer.from('M'), filled(9, 1), Buffer.from('x\0'), filled(LARGE, 2)]);
  records.add(message, 0, message.length);
  records.end();
  const [read] = new RecordReader().push(Buffer.concat(handed));
  expect(read.equals(message)).toBe(true);
  expect(handed.at(-1)!.buffer).toBe(message.buffer);
});
