import { pack, unpack } from 'msgpackr';

/**
 * The type byte of a lock record. No pgoutput message has this type, so a user cannot forge the record through the WAL.
 */
export const LOCKS_RECORD = 0x4c; // L

export type LockMode = 'KEY SHARE' | 'SHARE' | 'NO KEY UPDATE' | 'UPDATE';

/** Rows of one table that a transaction has locked. */
export interface RowLocks {
  readonly schema: string;
  readonly table: string;
  /** Names of the columns that the rows are found by. */
  readonly columns: readonly string[];
  /**
   * True if `columns` form a key. Otherwise they are all of the table's columns, and equal rows are interchangeable.
   */
  readonly byKey: boolean;
  readonly mode: LockMode;
  /** Values as text, in the order of `columns`. */
  readonly rows: readonly (readonly (Uint8Array | null)[])[];
}

/** A table that a transaction has locked by LOCK TABLE or the like. */
export interface TableLock {
  readonly schema: string;
  readonly table: string;
  /** The lock mode in the syntax of LOCK TABLE, such as SHARE ROW EXCLUSIVE. */
  readonly mode: string;
}

export interface Locks {
  readonly tables: readonly TableLock[];
  readonly rows: readonly RowLocks[];
}

/**
 * Encodes locks as `[u32 length][L][msgpack]`. The record follows a transaction's changes, and has the same framing.
 */
export function encodeLocks(locks: Locks): Buffer {
  const body = pack(locks);
  const head = Buffer.alloc(5);
  head.writeUInt32BE(1 + body.length, 0);
  head[4] = LOCKS_RECORD;
  return Buffer.concat([head, body]);
}

/** Decodes a lock record. `bytes` excludes the length prefix. */
export function decodeLocks(bytes: Buffer): Locks {
  let locks: Partial<Locks> | null;
  try {
    locks = unpack(bytes.subarray(1)) as typeof locks;
  } catch {
    locks = null;
  }
  if (!Array.isArray(locks?.tables) || !Array.isArray(locks.rows)) throw new Error('a record of locks is damaged');
  return locks as Locks;
}
