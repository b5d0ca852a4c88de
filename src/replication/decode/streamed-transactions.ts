import { STREAMING_THRESHOLD } from '../../catalog/unprepared-message.ts';
import { GID_PREFIX } from '../../postgres/message-prefixes.ts';
import type { Gid, Lsn } from '../../runtime/ids.ts';
import { hasPrefix, Message, readAbortedXid, readLsn, readStreamXid } from '../pgoutput/messages.ts';
import { Spans, type Writer } from './spans.ts';
import { SnapshotLoss } from './stale-snapshots.ts';
import type { Subtransactions } from './subtransactions.ts';
import { TransactionRecords } from './transaction-records.ts';

/**
 * Stores the changes of transactions, under a provisional name while the gid is unknown. TransactionSpool implements
 * it.
 */
export interface StreamStore {
  begin(name: Gid): void;
  /** Begins a transaction, and returns a provisional name that is unique among the decoders of all databases. */
  beginUnnamed(): Gid;
  truncate(name: Gid, length: number): void;
  rename(from: Gid, to: Gid): void;
  release(name: Gid): void;
  /** Lets readers read the first `length` bytes before the transaction is complete. */
  offer(name: Gid, length: number): void;
  /** Reports that decoding has stopped before the transaction was complete. */
  interrupt(name: Gid): void;
}

/**
 * Whether these changes are known to come from a transaction or subtransaction that began before subtransaction `xid`,
 * and so has a lower ID. The comparison allows for wraparound.
 */
const isBefore = (writer: Writer, xid: number): boolean => typeof writer === 'number' && ((writer - xid) | 0) < 0;

/** The maximum number of subtransaction IDs that one query checks for a rollback. */
const MAX_CHECKED = 4096;

/** A large transaction that is being streamed, and whose end has not been decoded yet. */
export interface Streamed {
  readonly xid: number;
  /** The transaction's name in the store: a provisional name, or the gid once that is known. */
  name: Gid;
  hasGid: boolean;
  /** The value that `stableLength` had just before the last entry of `spans` was added. */
  stable: number;
  readonly records: TransactionRecords;
  readonly spans: Spans;
  readonly snapshotLoss: SnapshotLoss;
  /** The LSN after the last logical message among the transaction's changes. */
  lastMessage?: Lsn;
  /** Whether the check for rolled-back subtransactions has run since the transaction's last STREAM START. */
  isChecked: boolean;
  hasDdl: boolean;
  hasNestedDdl: boolean;
  hasOrigin: boolean;
  /** If a former secret has signed the transaction as an unprepared one, the time at which that secret was retired. */
  secretRetiredAt?: number | undefined;
  /** The number of blocks that PostgreSQL has streamed. */
  blocks: number;
}

/** The size in bytes from which a transaction delays others noticeably, and is shown in the status. */
export const LARGE_TRANSACTION = 4 * 1024 * 1024;

/** Whether a transaction is large. Blocks count too, because narrow or replayed rows add little to the records. */
export const isLargeStream = ({ blocks, records }: Streamed): boolean =>
  Math.max(blocks * STREAMING_THRESHOLD, records.length) >= LARGE_TRANSACTION;

/**
 * Returns the number of leading bytes that no rollback to a savepoint can undo. When the top-level transaction writes,
 * no savepoint is open, so all changes up to that write are final.
 */
export function stableLength({ xid, spans, records, stable }: Streamed): number {
  return spans.lastWriter === xid ? records.length : stable;
}

/**
 * Tracks the large transactions that pgoutput sends while they run (its `streaming` option), in blocks from STREAM
 * START to STREAM STOP. Streaming lets other transactions be decoded in between, and leaves little work for PREPARE. A
 * rollback to a savepoint discards the changes received since that savepoint.
 */
export class StreamedTransactions {
  readonly #store: StreamStore;
  readonly #emit: (name: Gid, records: Buffer) => void;
  readonly #subtransactions: Subtransactions;
  readonly #streamed = new Map<number, Streamed>();
  #current: Streamed | undefined;
  /** False if the last STREAM START continued a transaction that this object was not tracking. */
  #isKnown = false;

  constructor(store: StreamStore, emit: (name: Gid, records: Buffer) => void, subtransactions: Subtransactions) {
    this.#store = store;
    this.#subtransactions = subtransactions;
    this.#emit = emit;
  }

  /** The transaction to which all messages belong between STREAM START and STREAM STOP; otherwise undefined. */
  get current(): Streamed | undefined {
    return this.#current;
  }

  start(bytes: Buffer, at: number, position = 0): void {
    const xid = readStreamXid(bytes, at);
    this.#isKnown = bytes[at + 5] === 1 || this.#streamed.has(xid);
    this.#current = this.#streamed.get(xid) ?? this.#begin(xid, position);
    this.#current.snapshotLoss.onMessage(position);
    this.#current.isChecked = false;
    this.#current.blocks += 1;
  }

  stop(): void {
    if (this.#current?.hasGid === true) this.#store.offer(this.#current.name, stableLength(this.#current));
    // PostgreSQL can send STREAM START and STREAM STOP without changes for a transaction that is no longer tracked
    // here. That happens if an unprepared transaction changes the catalog during its COMMIT. Forget the transaction
    // again, because PostgreSQL may never report its end.
    if (this.#current?.spans.length === 0 && !this.#isKnown) this.#forget(this.#current);
    this.#current = undefined;
  }

  #begin(xid: number, position: number): Streamed {
    const records = new TransactionRecords(
      (bytes) => this.#emit(streamed.name, bytes),
      () => (streamed.hasNestedDdl = true),
    );
    records.begin(true);
    const streamed: Streamed = {
      xid,
      name: this.#store.beginUnnamed(),
      hasGid: false,
      records,
      spans: new Spans(),
      snapshotLoss: new SnapshotLoss(position),
      isChecked: false,
      stable: 0,
      hasDdl: false,
      hasNestedDdl: false,
      hasOrigin: false,
      blocks: 0,
    };
    this.#streamed.set(xid, streamed);
    return streamed;
  }

  /**
   * Lets peers read a running transaction's changes under its gid. They get only the changes that no rollback to a
   * savepoint can undo. Returns false if `wants` returns false for the gid, or if the transaction has already ended.
   */
  offer(xid: number, gid: Gid, wants: (gid: Gid) => boolean): boolean {
    const streamed = this.#streamed.get(xid);
    if (streamed === undefined || !wants(gid)) return false;
    this.#store.rename(streamed.name, gid);
    streamed.name = gid;
    streamed.hasGid = true;
    this.#store.offer(gid, stableLength(streamed));
    return true;
  }

  /**
   * Removes the transaction ID from a streamed message in place, which gives it the non-streamed format. Returns the
   * message's new offset. Also records in `spans` where the changes of a different subtransaction begin.
   */
  unwrap(streamed: Streamed, bytes: Buffer, at: number): number {
    const type = bytes[at];
    if (type === Message.origin) return at;
    const writer = type === Message.message ? readLsn(bytes, at + 6) : readStreamXid(bytes, at);
    // Finding the subtransaction that wrote a logical message costs a query. Avoid that for the gid message, which
    // every transaction has and which changes nothing: count it as part of the preceding changes.
    const joinsSpan = type === Message.message && streamed.spans.length > 0 && hasPrefix(bytes, at + 4, GID_PREFIX);
    if (!joinsSpan && streamed.spans.lastWriter !== writer) {
      streamed.stable = stableLength(streamed);
      streamed.spans.push(writer, streamed.records.mark);
    }
    bytes[at + 4] = type;
    return at + 4;
  }

  /**
   * Handles STREAM ABORT of a transaction or subtransaction. Returns a promise if the server must be queried; the
   * caller must then pass in no further message until it resolves.
   */
  abort(bytes: Buffer, at: number): Promise<void> | undefined {
    const [top, xid] = [readStreamXid(bytes, at), readAbortedXid(bytes, at)];
    const streamed = this.#streamed.get(top);
    if (streamed === undefined) return undefined;
    if (xid === top) {
      this.#forget(streamed);
      return undefined;
    }
    streamed.snapshotLoss.onRollback();
    const { spans } = streamed;
    const earlier = (): number => {
      let count = spans.length;
      while (count > 0 && !isBefore(spans.writerAt(count - 1), xid)) count--;
      return count;
    };
    // The logical messages that directly follow the earlier spans may lie on either side of the savepoint.
    const first = earlier();
    let end = first;
    while (end < spans.length && typeof spans.writerAt(end) !== 'number') end++;
    if (end > first) return this.#findWriters(spans, first, end).then(() => this.#keepSpans(streamed, earlier()));
    this.#keepSpans(streamed, first);
    return undefined;
  }

  /**
   * Drops the changes of subtransactions whose abort PostgreSQL has not reported. PostgreSQL omits STREAM ABORT for a
   * subtransaction that has spilled more than 4,096 changes to disk. A single value of 8 MB is enough for that, because
   * each TOAST chunk is a change.
   *
   * Call this before each STREAM START and before the transaction's end. Aborts occur only between streamed blocks, so
   * at these points any aborted changes are the last ones received. If a promise is returned, pass in no message until
   * it resolves.
   */
  dropAborted(xid: number): Promise<void> | undefined {
    const streamed = this.#streamed.get(xid);
    if (streamed === undefined || streamed.isChecked || stableLength(streamed) === streamed.records.length)
      return undefined;
    streamed.isChecked = true;
    return this.#dropAborted(streamed);
  }

  async #dropAborted(streamed: Streamed): Promise<void> {
    const { spans } = streamed;
    let kept = spans.length;
    for (let count = 1; kept > 0; count = Math.min(2 * count, MAX_CHECKED)) {
      const first = Math.max(kept - count, 0);
      const writers = await this.#findWriters(spans, first, kept);
      const aborted = await this.#subtransactions.abortedAmong(writers);
      // Keep the top-level transaction's changes even if it has aborted, because peers may already have read them.
      kept = first + writers.findLastIndex((xid) => xid === streamed.xid || !aborted.has(xid)) + 1;
      if (kept > first) break;
    }
    if (kept < spans.length) streamed.snapshotLoss.onRollback();
    this.#keepSpans(streamed, kept);
  }

  /**
   * Returns the ID of the transaction or subtransaction that wrote each span in `[first, end)`. The ID for a logical
   * message is queried from the server, and stored in its span.
   */
  async #findWriters(spans: Spans, first: number, end: number): Promise<number[]> {
    const indexes = Array.from({ length: end - first }, (_, i) => first + i);
    const messages = indexes.filter((index) => typeof spans.writerAt(index) !== 'number');
    if (messages.length > 0) {
      const writers = await this.#subtransactions.writersOf(messages.map((index) => spans.writerAt(index) as Lsn));
      messages.forEach((index, i) => spans.setWriter(index, writers[i]));
    }
    return indexes.map((index) => spans.writerAt(index) as number);
  }

  /** Drops the changes that follow the first `count` spans, unless the decoder was closed meanwhile. */
  #keepSpans({ xid, name, spans, records }: Streamed, count: number): void {
    const undone = spans.truncate(count);
    if (this.#streamed.has(xid) && undone !== undefined && undone.checksum.bytes < records.length)
      this.#store.truncate(name, records.rewindTo(undone));
  }

  #forget({ xid, name }: Streamed): void {
    this.#streamed.delete(xid);
    this.#store.release(name);
  }

  /** Stops tracking a prepared or committed transaction. The caller must rename or release its entry in the store. */
  end(xid: number): Streamed | undefined {
    const streamed = this.#streamed.get(xid);
    this.#streamed.delete(xid);
    return streamed;
  }

  find(xid: number): Streamed | undefined {
    return this.#streamed.get(xid);
  }

  get large(): Streamed[] {
    return [...this.#streamed.values()].filter(isLargeStream);
  }

  /** Whether `offer` has made the transaction readable under its gid. */
  isOffered(xid: number): boolean {
    return this.#streamed.get(xid)?.hasGid === true;
  }

  get isEmpty(): boolean {
    return this.#streamed.size === 0;
  }

  /** Interrupts all tracked transactions, because the replication stream has ended. */
  close(): void {
    for (const { name } of this.#streamed.values()) this.#store.interrupt(name);
    this.#streamed.clear();
    this.#current = undefined;
  }
}
