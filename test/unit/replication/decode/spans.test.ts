import { expect, it } from 'vitest';
import { Spans } from '../../../../src/replication/decode/spans.ts';
import { lsn } from '../../../../src/runtime/ids.ts';

const writerOf = (i: number) => (i % 2 === 0 ? 2 ** 32 - 1 - i : lsn(2n ** 63n + BigInt(i)));
const markOf = (i: number) => ({
  checksum: { records: 2 ** 33 + i, bytes: 2 ** 42 + i, crc: 2 ** 32 - 1 - i },
  changed: i,
  notifications: 2 * i,
});

it('returns the writers and positions of a very large transaction, also after a rollback', () => {
  const spans = new Spans();
  for (const count of [999, 512, 255, 1]) {
    for (let i = spans.length; i < 1000; i++) spans.push(writerOf(i), markOf(i));
    expect([spans.truncate(count), spans.lastWriter]).toEqual([markOf(count), writerOf(count - 1)]);
    expect(spans.truncate(count)).toBeUndefined();
  }
});
