import { expect, it } from 'vitest';
import { ExtentBuilder, forRecordsOf, type LoadedExtent } from '../../../../src/replication/row-locks/wal-extent.ts';
import { SharedWalIndex, WalIndex } from '../../../../src/replication/row-locks/wal-index.ts';

const HEAP = 10;
const SPACING = 4096;
/** The low half of the LSN wraps around after five records. */
const BASE = (1n << 60n) - BigInt(5 * SPACING);
const positionOf = (xid: number): bigint => BASE + BigInt(xid * SPACING);

/** Returns an extent with one record for each transaction from `first` to `last`. */
function extent(first: number, last: number): LoadedExtent {
  const builder = new ExtentBuilder(BASE, positionOf(first));
  for (let xid = 1; xid <= last; xid++) {
    const bytes = Buffer.alloc(24);
    bytes.writeUInt32LE(bytes.length, 0);
    bytes.writeUInt32LE(xid, 4);
    bytes[17] = HEAP;
    builder.add({ bytes, at: 0, length: bytes.length, offset: xid * SPACING });
  }
  return builder.finish(positionOf(last + 1));
}

function contents(index: WalIndex): (number | 'evicted')[] {
  const found: (number | 'evicted')[] = [];
  for (let one = index.find(0n); one !== undefined; one = index.find(one.end)) {
    const { xids } = one;
    const loaded = index.load(one);
    const add = (record: Buffer): number => found.push(record.readUInt32LE(4));
    if (loaded === undefined) found.push('evicted');
    else forRecordsOf(loaded.entries, (xid) => xids.includes(xid), add);
  }
  return found;
}

it('has each record once and in order, however the added extents overlap', () => {
  const all = Array.from({ length: 12 }, (_, i) => i + 1);
  for (const first of all) {
    for (const last of all.slice(first - 1)) {
      const index = new WalIndex();
      for (const added of [extent(9, 11), extent(3, 7), extent(first, last)]) index.add(added);
      const isAdded = (xid: number): boolean => (xid >= first && xid <= last) || ![1, 2, 8, 12].includes(xid);
      expect(contents(index)).toEqual(all.filter(isAdded));
    }
  }
});

it('evicts the oldest records and extents at its limits', () => {
  const index = new WalIndex({ extents: 1300, entries: 500 });
  for (let xid = 2; xid <= 20; xid += 2) index.add(extent(xid, xid));
  expect(contents(index)).toEqual(['evicted', 'evicted', 20]);
});

it('is not shared with a restarted server', () => {
  const shared = new SharedWalIndex();
  shared.of('09:00').add(extent(1, 1));
  expect(contents(shared.of('09:00'))).toEqual([1]);
  expect(contents(shared.of('10:00'))).toEqual([]);
});
