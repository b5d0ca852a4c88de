import { assert } from '../../runtime/assert.ts';
import { parseLsn } from '../../runtime/ids.ts';
import {
  DELETE_IS_SUPER,
  HEAP,
  HEAP2,
  HEAP2_MULTI_INSERT,
  HEAP_CONFIRM,
  HEAP_DELETE,
  HEAP_HOT_UPDATE,
  HEAP_INSERT,
  HEAP_TRUNCATE,
  HEAP_UPDATE,
  INSERT_IS_SPECULATIVE,
  OPERATION,
} from '../row-locks/heap-codes.ts';
import { REPEAT_LENGTH, type RecordObserver } from '../row-locks/wal-extent.ts';
import { LOGICAL_MESSAGE, readExplanation, type Explanation } from '../row-locks/wal-message.ts';
import { readWalRecord, type RelationFile, type WalRecord } from '../row-locks/wal-record.ts';
import { noRows, type Operation, type RowCounts } from './row-counts.ts';

/** A transaction's writes to one file, without those that it has rolled back. */
export interface FileWrites {
  readonly file: RelationFile;
  readonly rows: RowCounts;
  /** The operations that occurred outside schema statements. */
  readonly outsideStatements: Set<Operation>;
  /** True if an insert was logged for logical decoding, and not as a part of a TOAST value. */
  hasDecodableInserts: boolean;
}

/** The writes of one kind by one subtransaction to one file. */
interface Tally {
  readonly xid: number;
  readonly file: RelationFile;
  readonly operation: Operation;
  readonly isDecodable: boolean;
  rows: number;
  /** The LSN of the first write that is not known to belong to a schema statement. */
  firstOutside: bigint | undefined;
}

const CONTAINS_NEW_TUPLE = 0x08;
const ON_TOAST_RELATION = 0x10;
/** The offsets of nrelids and relids in xl_heap_truncate. */
const TRUNCATED_COUNT = 4;
const TRUNCATED = 12;

/**
 * Returns what a record writes. A speculative insertion counts when it is confirmed. Locks write nothing, and an
 * in-place update changes only statistics and hints, which each node keeps for itself.
 */
function readWrite({
  resourceManager,
  info,
  data,
}: WalRecord): [Operation, rows: number, insertFlags: number] | undefined {
  if (resourceManager === HEAP2 && (info & OPERATION) === HEAP2_MULTI_INSERT)
    return ['INSERT', data.readUInt16LE(2), data[0]];
  if (resourceManager !== HEAP) return undefined;
  switch (info & OPERATION) {
    case HEAP_INSERT:
      return ['INSERT', (data[2] & INSERT_IS_SPECULATIVE) === 0 ? 1 : 0, data[2]];
    case HEAP_CONFIRM:
      return ['INSERT', 1, 0];
    case HEAP_UPDATE:
    case HEAP_HOT_UPDATE:
      return ['UPDATE', 1, 0];
    case HEAP_DELETE:
      return (data[7] & DELETE_IS_SUPER) === 0 ? ['DELETE', 1, 0] : undefined;
    default:
      return undefined;
  }
}

/** Counts the rows that a transaction has written, from its physical WAL. Memory does not grow with the rows. */
export class HeapWrites {
  /** The OIDs of the catalogs whose writes the proxy's own functions have accounted for. */
  readonly explainedCatalogs = new Set<number>();
  readonly #survives: (xid: number) => boolean;
  readonly #tallies = new Map<string, Tally>();
  /** The tallies that have a `firstOutside`, in its order. */
  readonly #outside: Tally[] = [];
  readonly #truncations: { readonly xid: number; readonly relation: number }[] = [];
  #latest: Tally | undefined;
  /** The LSN at which the session announced its latest schema statement. */
  #announcedAt: bigint | undefined;
  #hasStatements = false;

  /** `survives` is false for a subtransaction that was rolled back. */
  constructor(survives: (xid: number) => boolean) {
    this.#survives = survives;
  }

  get hasStatements(): boolean {
    return this.#hasStatements;
  }

  /** The OIDs of the truncated tables. */
  get truncated(): number[] {
    return this.#truncations.filter(({ xid }) => this.#survives(xid)).map(({ relation }) => relation);
  }

  get files(): FileWrites[] {
    const files = new Map<string, FileWrites>();
    for (const { xid, file, operation, isDecodable, rows, firstOutside } of this.#tallies.values()) {
      if (!this.#survives(xid)) continue;
      const key = `${file.tablespace}/${file.node}`;
      const writes = files.get(key) ?? {
        file,
        rows: noRows(),
        outsideStatements: new Set(),
        hasDecodableInserts: false,
      };
      files.set(key, writes);
      writes.rows[operation] += rows;
      writes.hasDecodableInserts ||= isDecodable;
      if (firstOutside !== undefined) writes.outsideStatements.add(operation);
    }
    return [...files.values()];
  }

  readonly observe: RecordObserver = (bytes, base, distance) => {
    if (bytes.length === REPEAT_LENGTH) {
      if (this.#latest !== undefined) this.#latest.rows += 1;
      return;
    }
    this.#latest = undefined;
    const record = readWalRecord(bytes);
    const { xid, resourceManager, info, blocks } = record;
    if (resourceManager === LOGICAL_MESSAGE) return this.#onMessage(readExplanation(record), base + BigInt(distance));
    if (resourceManager === HEAP && (info & OPERATION) === HEAP_TRUNCATE) return this.#onTruncate(record);
    const [write, file] = [readWrite(record), blocks.get(0)?.file];
    if (write === undefined || file === undefined || !this.#survives(xid)) return;
    const [operation, rows, flags] = write;
    const key = `${xid} ${file.tablespace} ${file.node} ${operation}`;
    let tally = this.#tallies.get(key);
    if (tally === undefined) {
      const isDecodable = (flags & (CONTAINS_NEW_TUPLE | ON_TOAST_RELATION)) === CONTAINS_NEW_TUPLE;
      this.#tallies.set(key, (tally = { xid, file, operation, isDecodable, rows: 0, firstOutside: undefined }));
    }
    this.#latest = tally;
    tally.rows += rows;
    if (tally.firstOutside !== undefined) return;
    tally.firstOutside = base + BigInt(distance);
    assert((this.#outside.at(-1)?.firstOutside ?? 0n) <= tally.firstOutside, 'the audit has read the WAL out of order');
    this.#outside.push(tally);
  };

  #onTruncate({ xid, data }: WalRecord): void {
    for (let i = 0; i < data.readUInt32LE(TRUNCATED_COUNT); i++)
      this.#truncations.push({ xid, relation: data.readUInt32LE(TRUNCATED + 4 * i) });
  }

  #onMessage(message: Explanation | undefined, position: bigint): void {
    if (message?.type === 'writes') {
      for (const catalog of message.catalogs) this.explainedCatalogs.add(catalog);
      if (message.since !== '') this.#endStatement(parseLsn(message.since));
    } else if (message?.type === 'statement begins') this.#announcedAt = position;
    else if (message !== undefined && this.#announcedAt !== undefined) this.#endStatement(this.#announcedAt);
  }

  #endStatement(start: bigint): void {
    this.#hasStatements = true;
    const before = this.#outside.findLastIndex(({ firstOutside = start }) => firstOutside < start);
    for (const tally of this.#outside.splice(before + 1)) tally.firstOutside = undefined;
  }
}
