import { damagedMessage, Message } from './messages.ts';

/** A column's value in text format; null is SQL NULL, undefined an unchanged TOASTed value that was not sent. */
export type Value = Buffer | null | undefined;
export type Tuple = readonly Value[];

export interface RowChange {
  readonly type: 'insert' | 'update' | 'delete';
  readonly relation: number;
  /**
   * The old key, with null in the other columns, or the whole old row under REPLICA IDENTITY FULL. Undefined if
   * pgoutput sent neither.
   */
  readonly old: Tuple | undefined;
  readonly oldIsKey: boolean;
  /** The new row; undefined for a delete. */
  readonly row: Tuple | undefined;
}

/** Reads the "TupleData" at `at`. The values are views into `bytes`. */
function readTuple(bytes: Buffer, at: number): { tuple: Value[]; next: number } {
  if (at + 2 > bytes.length) throw damagedMessage();
  const count = bytes.readUInt16BE(at);
  const tuple = new Array<Value>(count);
  let next = at + 2;
  for (let i = 0; i < count; i++) {
    const kind = bytes[next++];
    if (kind === 0x74) {
      const start = next + 4;
      next = start > bytes.length ? Infinity : start + bytes.readUInt32BE(next);
      if (next > bytes.length) throw damagedMessage();
      tuple[i] = bytes.subarray(start, next);
    } else if (kind === 0x6e) {
      tuple[i] = null;
    } else if (kind !== 0x75) {
      throw damagedMessage();
    }
  }
  return { tuple, next };
}

/** Reads an INSERT, UPDATE or DELETE message. */
export function readRowChange(bytes: Buffer): RowChange {
  if (bytes.length < 6) throw damagedMessage();
  const relation = bytes.readUInt32BE(1);
  const type = bytes[0] === Message.insert ? 'insert' : bytes[0] === Message.update ? 'update' : 'delete';
  let marker = bytes[5];
  let at = 6;
  let old: Tuple | undefined;
  let oldIsKey = false;
  if (marker === 0x4b || marker === 0x4f) {
    oldIsKey = marker === 0x4b;
    const read = readTuple(bytes, at);
    old = read.tuple;
    if (type === 'delete') return { type, relation, old, oldIsKey, row: undefined };
    marker = bytes[read.next];
    at = read.next + 1;
  }
  return { type, relation, old, oldIsKey, row: readTuple(bytes, at).tuple };
}

function writeTuple(marker: string, tuple: Tuple | undefined): Buffer[] {
  if (tuple === undefined) return [];
  const count = Buffer.alloc(3, marker);
  count.writeUInt16BE(tuple.length, 1);
  const values = Array.from(tuple).flatMap((value) => {
    if (!Buffer.isBuffer(value)) return [Buffer.from(value === null ? 'n' : 'u')];
    const length = Buffer.alloc(5, 't');
    length.writeUInt32BE(value.length, 1);
    return [length, value];
  });
  return [count, ...values];
}

/** The inverse of `readRowChange`. */
export function writeRowChange({ type, relation, old, oldIsKey, row }: RowChange): Buffer {
  const head = Buffer.alloc(5, Message[type]);
  head.writeUInt32BE(relation, 1);
  return Buffer.concat([head, ...writeTuple(oldIsKey ? 'K' : 'O', old), ...writeTuple('N', row)]);
}
