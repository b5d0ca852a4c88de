import { damagedMessage } from './messages.ts';

/** Special offsets: NULL_VALUE marks a NULL, and NOT_SENT an unchanged TOASTed value that pgoutput has omitted. */
const NULL_VALUE = -1;
export const NOT_SENT = -2;

/**
 * The offsets of a row's values in its "TupleData". One instance is reused for many rows, because in a bulk change,
 * allocating an object per value would cost more than processing the value.
 */
export class TupleOffsets {
  starts = new Int32Array(32);
  ends = new Int32Array(32);

  /** Fills `starts` and `ends` from the tuple at `at`, and returns the offset of the tuple's end. */
  read(bytes: Buffer, at: number): number {
    const count = (bytes[at] << 8) | bytes[at + 1];
    if (count > this.starts.length) {
      this.starts = new Int32Array(count);
      this.ends = new Int32Array(count);
    }
    let next = at + 2;
    for (let i = 0; i < count; i++) {
      const kind = bytes[next++];
      if (kind === 0x74) {
        const start = next + 4;
        next = start + ((bytes[next] << 24) | (bytes[next + 1] << 16) | (bytes[next + 2] << 8) | bytes[next + 3]);
        if (next < start || next > bytes.length) throw damagedMessage();
        this.starts[i] = start;
        this.ends[i] = next;
      } else if (kind === 0x6e) {
        this.starts[i] = NULL_VALUE;
      } else if (kind === 0x75) {
        this.starts[i] = NOT_SENT;
      } else {
        throw damagedMessage();
      }
    }
    return next;
  }
}
