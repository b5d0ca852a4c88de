import type { Gid, Lsn } from '../../runtime/ids.ts';
import { Message, readAbortedXid, readLsn, readStreamXid } from '../pgoutput/messages.ts';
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
  hasDdl: boolean;
  hasNestedDdl: boolean;
  hasOrigin: boolean;
}

/**
 * Bytes of it that stay if it is committed: when the transaction itself writes, each savepoint before has come to its
 * end.
 */
export function firmLength({ xid, turns, records, firm }: Streamed): number {
  return turns.at(-1)?.writer === xid ? records.mark.length : firm;
}

/**
 * Large transactions come in pieces while they run ("Logical Streaming Replication Parameters", `streaming`), so that
 * others are decoded in between, and little is left to do at PREPARE. A savepoint that is rolled back takes back what
 * came since.
 */
export class StreamedTransactions {
  readonly #store: StreamStore;
  readonly #handOver: (name: Gid, records: Buffer) => void;
  readonly #streamed = new Map<number, Streamed>();
  #current: Streamed | undefined;
  /** The current one is known from its beginning. */
  #isKnown = false;

  constructor(store: StreamStore, handOver: (name: Gid, records: Buffer) => void) {
    this.#store = store;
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
    if (streamed.turns.at(-1)?.writer !== writer) {
      streamed.firm = firmLength(streamed);
      streamed.turns.push({ writer, mark: streamed.records.mark });
    }
    bytes[at + 4] = type;
    return at + 4;
  }

  /**
   * A promise means that the WAL is being asked, by `readWriters`, whose the last messages are: nothing more may be
   * taken in until then.
   */
  abort(
    bytes: Buffer,
    at: number,
    readWriters: (messages: readonly Lsn[]) => Promise<number[]>,
  ): Promise<void> | undefined {
    const [top, xid] = [readStreamXid(bytes, at), readAbortedXid(bytes, at)];
    const streamed = this.#streamed.get(top);
    if (streamed === undefined) return undefined;
    if (xid === top) {
      this.#forget(streamed);
      return undefined;
    }
    const { turns } = streamed;
    const doubtful: Lsn[] = [];
    const first = turns.findLastIndex((turn) => isBefore(turn, xid)) + 1;
    for (const { writer } of turns.slice(first)) {
      if (typeof writer === 'number') break;
      doubtful.push(writer);
    }
    if (doubtful.length === 0) {
      this.#takeBack(streamed, xid);
      return undefined;
    }
    return readWriters(doubtful).then((writers) => {
      writers.forEach((writer, i) => (turns[first + i].writer = writer));
      if (this.#streamed.has(top)) this.#takeBack(streamed, xid);
    });
  }

  #takeBack({ name, turns, records }: Streamed, xid: number): void {
    const undone = turns.splice(turns.findLastIndex((turn) => isBefore(turn, xid)) + 1).at(0);
    if (undone !== undefined && undone.mark.length < records.mark.length)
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
  }
}
