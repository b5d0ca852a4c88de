import { GID_PREFIX } from '../../postgres/message-prefixes.ts';
import type { Gid, Lsn } from '../../runtime/ids.ts';
import { hasPrefix, Message, readAbortedXid, readLsn, readStreamXid } from '../pgoutput/messages.ts';
import type { Subtransactions } from './subtransactions.ts';
import { TransactionRecords, type RecordsMark } from './transaction-records.ts';

/** Where the changes of transactions are kept whose gid is not known yet. */
export interface StreamStore {
  begin(name: Gid): void;
  /** Returns a name that is unique among the decoders of all databases. */
  beginUnnamed(): Gid;
  truncate(name: Gid, length: number): void;
  rename(from: Gid, to: Gid): void;
  release(name: Gid): void;
  /** Readers may have its first bytes before it is complete. */
  offer(name: Gid, length: number): void;
  /** Nothing more comes of it. */
  interrupt(name: Gid): void;
}

/** Where the changes of another subtransaction than before begin, or a logical message. */
interface Turn {
  readonly mark: RecordsMark;
  /**
   * The id of who wrote it. pgoutput gives every message that of the whole transaction: so its position in the WAL
   * instead.
   */
  writer: number | Lsn;
}

/** Subtransactions get their ids in the order in which they begin, and ids wrap around. */
const isBefore = ({ writer }: Turn, xid: number): boolean => typeof writer === 'number' && ((writer - xid) | 0) < 0;

/** The most turns whose subtransactions one query checks. */
const MAX_CHECKED = 4096;

/** A large transaction that has not come to its end. */
export interface Streamed {
  readonly xid: number;
  /** What its changes are kept under: its gid, where that is known before its end. */
  name: Gid;
  hasGid: boolean;
  /** Bytes that come before the last turn, and that no savepoint can take back. */
  firm: number;
  readonly records: TransactionRecords;
  readonly turns: Turn[];
  /** True if `dropAborted` has run since the last block. */
  isChecked: boolean;
  hasDdl: boolean;
  hasNestedDdl: boolean;
  hasOrigin: boolean;
}

/**
 * Bytes of it that stay if it is committed: when the transaction itself writes, each savepoint before has come to its
 * end.
 */
export function firmLength({ xid, turns, records, firm }: Streamed): number {
  return turns.at(-1)?.writer === xid ? records.length : firm;
}

/**
 * Large transactions come in pieces while they run ("Logical Streaming Replication Parameters", `streaming`), so that
 * others are decoded in between, and little is left to do at PREPARE. A savepoint that is rolled back takes back what
 * came since.
 */
export class StreamedTransactions {
  readonly #store: StreamStore;
  readonly #handOver: (name: Gid, records: Buffer) => void;
  readonly #subtransactions: Subtransactions;
  readonly #streamed = new Map<number, Streamed>();
  #current: Streamed | undefined;
  /** The current one is known from its beginning. */
  #isKnown = false;

  constructor(store: StreamStore, handOver: (name: Gid, records: Buffer) => void, subtransactions: Subtransactions) {
    this.#store = store;
    this.#subtransactions = subtransactions;
    this.#handOver = handOver;
  }

  /** Between START and STOP: every message is of this transaction. */
  get current(): Streamed | undefined {
    return this.#current;
  }

  start(bytes: Buffer, at: number): void {
    const xid = readStreamXid(bytes, at);
    this.#isKnown = bytes[at + 5] === 1 || this.#streamed.has(xid);
    this.#current = this.#streamed.get(xid) ?? this.#begin(xid);
    this.#current.isChecked = false;
  }

  stop(): void {
    if (this.#current?.hasGid === true) this.#store.offer(this.#current.name, firmLength(this.#current));
    // Such as what a held transaction changes in the catalog at its COMMIT, of which PostgreSQL may tell nothing more.
    if (this.#current?.turns.length === 0 && !this.#isKnown) this.#forget(this.#current);
    this.#current = undefined;
  }

  #begin(xid: number): Streamed {
    const records = new TransactionRecords(
      (bytes) => this.#handOver(streamed.name, bytes),
      () => (streamed.hasNestedDdl = true),
    );
    records.begin(true);
    const streamed: Streamed = {
      xid,
      name: this.#store.beginUnnamed(),
      hasGid: false,
      records,
      turns: [],
      isChecked: false,
      firm: 0,
      hasDdl: false,
      hasNestedDdl: false,
      hasOrigin: false,
    };
    this.#streamed.set(xid, streamed);
    return streamed;
  }

  /** Lets its beginning be read under its gid, if `wants` it. False when it has come to its end meanwhile. */
  offer(xid: number, gid: Gid, wants: (gid: Gid) => boolean): boolean {
    const streamed = this.#streamed.get(xid);
    if (streamed === undefined || !wants(gid)) return false;
    this.#store.rename(streamed.name, gid);
    streamed.name = gid;
    streamed.hasGid = true;
    this.#store.offer(gid, firmLength(streamed));
    return true;
  }

  /** Gives the message the form that it has outside a stream. Answers where it begins then. */
  unwrap(streamed: Streamed, bytes: Buffer, at: number): number {
    const type = bytes[at];
    if (type === Message.origin) return at;
    const writer = type === Message.message ? readLsn(bytes, at + 6) : readStreamXid(bytes, at);
    // Every transaction has a message with its gid. It changes nothing, so its writer is not worth a query.
    const joinsTurn = type === Message.message && streamed.turns.length > 0 && hasPrefix(bytes, at + 4, GID_PREFIX);
    if (!joinsTurn && streamed.turns.at(-1)?.writer !== writer) {
      streamed.firm = firmLength(streamed);
      streamed.turns.push({ writer, mark: streamed.records.mark });
    }
    bytes[at + 4] = type;
    return at + 4;
  }

  /** A promise means that the server is being asked: no further message may be passed in until it resolves. */
  abort(bytes: Buffer, at: number): Promise<void> | undefined {
    const [top, xid] = [readStreamXid(bytes, at), readAbortedXid(bytes, at)];
    const streamed = this.#streamed.get(top);
    if (streamed === undefined) return undefined;
    if (xid === top) {
      this.#forget(streamed);
      return undefined;
    }
    const { turns } = streamed;
    const earlier = (): number => turns.findLastIndex((turn) => isBefore(turn, xid)) + 1;
    const later = turns.slice(earlier());
    const firstKnown = later.findIndex(({ writer }) => typeof writer === 'number');
    const doubtful = firstKnown === -1 ? later : later.slice(0, firstKnown);
    if (doubtful.length > 0) return this.#findWriters(doubtful).then(() => this.#keepTurns(streamed, earlier()));
    this.#keepTurns(streamed, earlier());
    return undefined;
  }

  /**
   * Drops the changes of subtransactions whose abort PostgreSQL has not reported. It reports none if it read more than
   * 4,096 changes of the subtransaction back from disk, as it does for a value of 8 MB. An abort falls between two
   * blocks, so a call before each block and before the end finds these changes in the last turns. A promise means the
   * same as for `abort`.
   */
  dropAborted(xid: number): Promise<void> | undefined {
    const streamed = this.#streamed.get(xid);
    if (streamed === undefined || streamed.isChecked || firmLength(streamed) === streamed.records.length)
      return undefined;
    streamed.isChecked = true;
    return this.#dropAborted(streamed);
  }

  async #dropAborted(streamed: Streamed): Promise<void> {
    const { turns } = streamed;
    let kept = turns.length;
    for (let count = 1; kept > 0; count = Math.min(2 * count, MAX_CHECKED)) {
      const first = Math.max(kept - count, 0);
      const writers = await this.#findWriters(turns.slice(first, kept));
      const aborted = await this.#subtransactions.abortedAmong(writers);
      // The transaction's own turns stay in any case, because readers may have them already.
      kept = first + writers.findLastIndex((xid) => xid === streamed.xid || !aborted.has(xid)) + 1;
      if (kept > first) break;
    }
    this.#keepTurns(streamed, kept);
  }

  /** Returns the writer of each turn, and records those of logical messages. */
  async #findWriters(turns: readonly Turn[]): Promise<number[]> {
    const messages = turns.filter(({ writer }) => typeof writer !== 'number');
    if (messages.length > 0) {
      const writers = await this.#subtransactions.writersOf(messages.map(({ writer }) => writer as Lsn));
      messages.forEach((turn, i) => (turn.writer = writers[i]));
    }
    return turns.map(({ writer }) => writer as number);
  }

  /** Drops the changes that follow the first `count` turns, unless the decoder was closed meanwhile. */
  #keepTurns({ xid, name, turns, records }: Streamed, count: number): void {
    const undone = turns.splice(count).at(0);
    if (this.#streamed.has(xid) && undone !== undefined && undone.mark.checksum.bytes < records.length)
      this.#store.truncate(name, records.backTo(undone.mark));
  }

  #forget({ xid, name }: Streamed): void {
    this.#streamed.delete(xid);
    this.#store.release(name);
  }

  /** The transaction is prepared or committed: whoever asks sees to what the store has of it. */
  end(xid: number): Streamed | undefined {
    const streamed = this.#streamed.get(xid);
    this.#streamed.delete(xid);
    return streamed;
  }

  get isEmpty(): boolean {
    return this.#streamed.size === 0;
  }

  /** Nothing comes any more. */
  close(): void {
    for (const { name } of this.#streamed.values()) this.#store.interrupt(name);
    this.#streamed.clear();
    this.#current = undefined;
  }
}
