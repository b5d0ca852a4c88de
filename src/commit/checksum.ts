/**
 * Verifies that a node replays exactly the changes that the sender's decoder received (docs/internals/checksums.md).
 * The changes of a transaction are a sequence of records, `[u32 length][type][body]`, that ends with a checksum record.
 */
import { crc32 } from 'node:zlib';
import { PgError } from '../runtime/errors.ts';
import type { ErrorReport } from './core/types.ts';

/**
 * The type byte of the checksum record. No pgoutput message has this type, so a client cannot forge the record.
 */
export const CHECKSUM_RECORD = 0x5a; // Z

/** The offsets of the fields of a checksum record, and its size. */
const AT = { type: 4, records: 5, bytes: 11, crc: 17, gid: 21 };
const SIZE = 25;
const COUNT_BYTES = 6;

/** The running checksum of a transaction's records. A rollback to a savepoint restores an earlier value. */
export interface Checksum {
  readonly records: number;
  readonly bytes: number;
  readonly crc: number;
}

export const EMPTY_CHECKSUM: Checksum = { records: 0, bytes: 0, crc: 0 };

/** Returns the checksum extended by `bytes`. `records` is the number of records that begin within those bytes. */
export function extendChecksum(before: Checksum, bytes: Uint8Array, records: number): Checksum {
  // An empty buffer may have a null data pointer, which would make zlib reset the CRC.
  if (bytes.length === 0) return before;
  return { records: before.records + records, bytes: before.bytes + bytes.length, crc: crc32(bytes, before.crc) };
}

export function checksumRecord(gid: string, { records, bytes, crc }: Checksum): Buffer {
  const record = Buffer.allocUnsafe(SIZE);
  record.writeUInt32BE(SIZE - AT.type, 0);
  record[AT.type] = CHECKSUM_RECORD;
  record.writeUIntBE(records, AT.records, COUNT_BYTES);
  record.writeUIntBE(bytes, AT.bytes, COUNT_BYTES);
  record.writeUInt32BE(crc, AT.crc);
  record.writeUInt32BE(crc32(gid), AT.gid);
  return record;
}

const MISMATCH = 'checksum verification failed for the changes of a transaction';

export const isChecksumFailure = (error: Pick<ErrorReport, 'sqlstate' | 'message'>): boolean =>
  error.sqlstate === 'XX001' && error.message === MISMATCH;

export interface ExpectedChanges {
  readonly gid: string;
  /**
   * If `gid` names a group, the gids of the transactions in it. Each transaction normally has its own checksum record.
   * A donor that replayed the group as one transaction sends a single checksum record for the whole group.
   */
  readonly members: readonly string[] | undefined;
  /**
   * Whether a missing checksum is an error. The locks of a stand-in have none. A checksum that is present is always
   * verified.
   */
  readonly isRequired: boolean;
}

/** Verifies one pass over the changes of a transaction or a group. Its methods throw XX001 on a mismatch. */
export class ChecksumVerifier {
  readonly #expected: ExpectedChanges;
  /** The checksum of the bytes after the last checksum record. */
  #checksum = EMPTY_CHECKSUM;
  /** The CRCs of the gids whose records are verified. */
  readonly #verified: number[] = [];
  #verifiedRecords = 0;
  /** The number of bytes of the current record that have not arrived yet. */
  #remaining = 0;
  /** The last bytes of the previous `push`, kept because they may be the beginning of a checksum record. */
  #carried: Buffer | undefined;
  #received = 0;

  constructor(expected: ExpectedChanges) {
    this.#expected = expected;
  }

  /** The number of bytes passed to `push` so far. */
  get received(): number {
    return this.#received;
  }

  /** Verifies the next piece of the changes. A piece may end in the middle of a record. */
  push(piece: Buffer): void {
    this.#received += piece.length;
    const bytes = this.#carried === undefined ? piece : Buffer.concat([this.#carried, piece]);
    let at = this.#remaining;
    let start = 0;
    let records = 0;
    while (at + SIZE <= bytes.length) {
      const size = AT.type + bytes.readUInt32BE(at);
      if (size === SIZE && bytes[at + AT.type] === CHECKSUM_RECORD) {
        this.#compare(extendChecksum(this.#checksum, bytes.subarray(start, at), records), bytes, at);
        start = at + size;
        records = 0;
      } else records += 1;
      at += size;
    }
    this.#checksum = extendChecksum(this.#checksum, bytes.subarray(start, at), records);
    this.#remaining = Math.max(at - bytes.length, 0);
    this.#carried = at < bytes.length ? bytes.subarray(at) : undefined;
  }

  #compare(found: Checksum, bytes: Buffer, at: number): void {
    const decoded: Checksum = {
      records: bytes.readUIntBE(at + AT.records, COUNT_BYTES),
      bytes: bytes.readUIntBE(at + AT.bytes, COUNT_BYTES),
      crc: bytes.readUInt32BE(at + AT.crc),
    };
    if (found.records !== decoded.records || found.bytes !== decoded.bytes)
      this.#fail(`was decoded as ${sizeOf(decoded)}, but arrived as ${sizeOf(found)}`);
    if (found.crc !== decoded.crc) this.#fail('arrived with other contents than were decoded');
    this.#verified.push(bytes.readUInt32BE(at + AT.gid));
    this.#verifiedRecords += found.records + 1;
    this.#checksum = EMPTY_CHECKSUM;
  }

  /** Verifies, after the last piece, that the changes are complete and belong to the expected transactions. */
  finish(): void {
    if (this.#isExempt) return;
    if (this.#verified.length === 0 || this.#checksum.bytes > 0 || this.#carried !== undefined)
      this.#fail(`arrived as ${this.#received} bytes that do not end with a checksum`);
    const { gid, members = [] } = this.#expected;
    if (!this.#hasVerified([gid]) && !this.#hasVerified(members))
      this.#fail('arrived with the changes of other transactions than were announced');
  }

  /** Verifies that the replay processed as many records as were checksummed. Call this before PREPARE TRANSACTION. */
  confirmReplayed(records: number): void {
    if (!this.#isExempt && records !== this.#verifiedRecords)
      this.#fail(`has ${this.#verifiedRecords} verified records, but ${records} were replayed`);
  }

  get #isExempt(): boolean {
    return !this.#expected.isRequired && this.#verified.length === 0;
  }

  /**
   * Whether the verified checksum records belong to exactly these gids. The order is ignored, because a donor's history
   * delivers the last transaction of a group first.
   */
  #hasVerified(gids: readonly string[]): boolean {
    if (gids.length !== this.#verified.length) return false;
    const verified = this.#verified.sort(ascending);
    const expected = gids.map((gid) => crc32(gid)).sort(ascending);
    return expected.every((crc, i) => crc === verified[i]);
  }

  #fail(problem: string): never {
    throw new PgError('XX001', MISMATCH, {
      detail: `Transaction "${this.#expected.gid}" ${problem}.`,
      hint: 'Retry the transaction. If the error repeats, check the memory of the nodes and the disks of data_dir.',
    });
  }
}

const ascending = (a: number, b: number): number => a - b;

const sizeOf = ({ records, bytes }: Checksum): string => `${records} records of ${bytes} bytes`;
