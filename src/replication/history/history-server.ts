import type { LogIndex, Lsn, NodeId } from '../../runtime/ids.ts';
import { HistoryReader, type HistoryReaderOptions } from './history-reader.ts';

export interface HistoryRequest {
  readonly database: string;
  readonly after: LogIndex;
  /** The approximate maximum size of the answer in bytes. */
  readonly limit: number;
  readonly headersOnly: boolean;
  /**
   * Whether to restart reading at `after`, because the requesting node has restarted or may have missed an answer.
   */
  readonly fresh?: boolean;
}

/** A part of one committed transaction. The last part carries the gid and the time of the commit decision. */
export interface HistoryPiece {
  readonly index: LogIndex;
  readonly offset: number;
  readonly bytes: Uint8Array;
  readonly last: boolean;
  readonly gid?: string;
  /** The gids of the transactions, if the entry is a group. */
  readonly members?: readonly string[];
  readonly time?: number;
  /**
   * The log index up to which all entries have been sent, if it differs from `index`. That happens only if the donor
   * commits out of log order ("relaxed"). Set only on a transaction's last piece.
   */
  readonly after?: LogIndex;
}

export interface HistoryAnswer {
  readonly pieces: readonly HistoryPiece[];
  /** Whether the answer reaches the current end of the donor's history. */
  readonly end: boolean;
  /**
   * The log index up to which the database's history has been sent completely. It can exceed the index of the last
   * piece, because not every entry concerns this database. Set only for `headersOnly` requests.
   */
  readonly after?: LogIndex;
}

/** A log index and an LSN: the commits of all entries up to `index` lie before `position` in the WAL. */
interface CommittedMark {
  readonly index: LogIndex;
  readonly position: Lsn;
}

/** Access to the history of one local database. */
export interface HistorySource {
  readonly from: LogIndex;
  committed(): Promise<CommittedMark>;
  readerOptions(): Pick<HistoryReaderOptions, 'connection' | 'slot' | 'publication'>;
}

/** The requested log index precedes the history that this node retains. */
class HistoryGone extends Error {
  override readonly name = 'HistoryGone';
}

/** The requested database was dropped through a proxy. None of its commits has a log index above `committed`. */
export class DatabaseDropped extends Error {
  override readonly name = 'DatabaseDropped';
  readonly committed: LogIndex;

  constructor(database: string, committed: LogIndex) {
    super(`database "${database}" was dropped`);
    this.committed = committed;
  }
}

type Reader = Pick<HistoryReader, 'start' | 'resume' | 'stop'>;
type OpenReader = (options: HistoryReaderOptions) => Reader;

/** The size in bytes of the read-ahead buffer for one node that reads a database's history. */
const READ_AHEAD = 4 * 1024 * 1024;
/** A request waits up to LONG_POLL milliseconds for data. An unused cursor is closed after IDLE_TIMEOUT. */
const LONG_POLL = 500;
const IDLE_TIMEOUT = 15_000;

/** One node's position and read-ahead buffer in one database's history, kept between its requests. */
class HistoryCursor {
  readonly #reader: Reader;
  readonly headersOnly: boolean;
  #pieces: HistoryPiece[] = [];
  #bytes = 0;
  #offset = 0;
  #caughtUp = false;
  #error: Error | undefined;
  /**
   * A log index and an LSN: once the reader reaches the LSN, it has read all commits up to the index. 'asked' while the
   * pair is being queried.
   */
  #mark: CommittedMark | 'asked' | undefined;
  #passed = 0 as LogIndex;
  #wake: (() => void) | undefined;
  /** The log index up to which all entries have been returned. */
  position: LogIndex;
  idle: NodeJS.Timeout | undefined;

  constructor(options: Omit<HistoryReaderOptions, 'handlers'>, open: OpenReader) {
    this.position = options.after;
    this.headersOnly = options.headersOnly;
    this.#reader = open({
      ...options,
      handlers: {
        piece: (index, records) => {
          this.#push({ index, offset: this.#offset, bytes: records, last: false });
          this.#offset += records.length;
          return this.#bytes < READ_AHEAD;
        },
        committed: (index, gid, time, after, members) => {
          const part = {
            index,
            offset: this.#offset,
            bytes: EMPTY,
            last: true,
            gid,
            time,
            ...(members !== undefined && { members }),
          };
          this.#push(after === index ? part : { ...part, after });
          this.#offset = 0;
        },
        caughtUp: (position) => {
          this.#caughtUp = true;
          this.#pass(position);
          if (this.headersOnly) this.#wake?.();
        },
        closed: (error) => {
          this.#error = error;
          this.#wake?.();
        },
      },
    });
  }

  start(): Promise<void> {
    return this.#reader.start();
  }

  #push(piece: HistoryPiece): void {
    this.#caughtUp = false;
    this.#pieces.push(piece);
    this.#bytes += piece.bytes.length;
    this.#wake?.();
  }

  /**
   * Records the current committed index and WAL position. When the reader reaches that position, the history is known
   * to be complete up to that index, even if the database had no commits.
   */
  async mark(committed: () => Promise<CommittedMark>): Promise<void> {
    if (this.#mark !== undefined) return;
    this.#mark = 'asked';
    this.#mark = await committed().catch((error: unknown) => {
      this.#error = error as Error;
      return undefined;
    });
  }

  #pass(position: Lsn): void {
    if (this.#mark === undefined || this.#mark === 'asked' || position < this.#mark.position) return;
    this.#passed = this.#mark.index;
    this.#mark = undefined;
  }

  /**
   * Returns about `limit` bytes of buffered pieces. If there are none, waits for up to LONG_POLL, unless a list of
   * transactions has reached the end of the history. Rejects if reading has failed.
   */
  async take(limit: number): Promise<HistoryAnswer> {
    if (this.#pieces.length === 0 && !(this.headersOnly && this.#caughtUp) && this.#error === undefined) {
      await new Promise<void>((resolve) => {
        const timer = setTimeout(resolve, LONG_POLL);
        this.#wake = () => {
          clearTimeout(timer);
          resolve();
        };
      });
      this.#wake = undefined;
    }
    if (this.#error !== undefined) throw this.#error;
    const pieces: HistoryPiece[] = [];
    let size = 0;
    for (let piece = this.#pieces.shift(); piece !== undefined; piece = this.#pieces.shift()) {
      if (piece.bytes.length > limit) {
        // Split a piece that exceeds the limit, such as a very large row. The receiving node joins the parts.
        this.#pieces.unshift({ ...piece, offset: piece.offset + limit, bytes: piece.bytes.subarray(limit) });
        piece = { ...piece, bytes: piece.bytes.subarray(0, limit), last: false };
      }
      pieces.push(piece);
      size += piece.bytes.length + 64;
      this.#bytes -= piece.bytes.length;
      if (piece.last) this.position = Math.max(this.position, piece.after ?? piece.index) as LogIndex;
      if (size >= limit) break;
    }
    if (this.#bytes < READ_AHEAD) this.#reader.resume();
    if (this.#pieces.length > 0 || this.#passed <= this.position) return { pieces, end: this.#isAtEnd };
    this.position = this.#passed;
    return { pieces, end: this.#isAtEnd, after: this.position };
  }

  get #isAtEnd(): boolean {
    return this.#pieces.length === 0 && this.#caughtUp;
  }

  stop(): void {
    clearTimeout(this.idle);
    this.#reader.stop();
  }
}

const EMPTY = Buffer.alloc(0);

/**
 * Serves the history to returning nodes, so that they can fetch the commits that they missed. Each node reads at its
 * own pace, with its own copy of the slot and a bounded read-ahead. The only cost to the donor's clients is the load of
 * decoding.
 */
export class HistoryServer {
  readonly #source: (database: string) => HistorySource | undefined;
  readonly #open: OpenReader;
  readonly #cursors = new Map<string, HistoryCursor>();

  constructor(
    source: (database: string) => HistorySource | undefined,
    open: OpenReader = (options) => new HistoryReader(options),
  ) {
    this.#source = source;
    this.#open = open;
  }

  /** Returns the next pieces for the node `reader`. Rejects with the reason if this node cannot supply them. */
  async read(reader: NodeId, request: HistoryRequest): Promise<HistoryAnswer> {
    const { database, after, headersOnly, fresh } = request;
    const key = keyOf(reader, database);
    const source = this.#source(database);
    if (source === undefined) throw new Error(`database "${database}" is not available here`);
    if (after < source.from) throw new HistoryGone(`the history kept here begins after log index ${source.from}`);
    let cursor = this.#cursors.get(key);
    // Start reading again if the requesting node has missed an answer. Its position then usually precedes the
    // cursor's. But the position does not advance between the pieces of one transaction, and can stall with the commit
    // order "relaxed". So the node can also ask for a restart with `fresh`.
    if (cursor !== undefined && (fresh === true || cursor.position > after || cursor.headersOnly !== headersOnly)) {
      this.#end(key, cursor);
      cursor = undefined;
    }
    if (cursor === undefined) {
      const copy = `pgmm_reader_${reader}_${process.hrtime.bigint().toString(36)}`;
      cursor = new HistoryCursor({ ...source.readerOptions(), copy, after, headersOnly }, this.#open);
      await cursor.start();
      this.#cursors.set(key, cursor);
    }
    clearTimeout(cursor.idle);
    if (headersOnly) void cursor.mark(() => source.committed());
    try {
      const answer = await cursor.take(request.limit);
      const current = cursor;
      cursor.idle = setTimeout(() => this.#end(key, current), IDLE_TIMEOUT);
      return answer;
    } catch (error) {
      this.#end(key, cursor);
      throw error;
    }
  }

  /** Closes all readers of a database's history. */
  leave(database: string): void {
    for (const [key, cursor] of this.#cursors) if (key.slice(key.indexOf(' ') + 1) === database) this.#end(key, cursor);
  }

  #end(key: string, cursor: HistoryCursor): void {
    cursor.stop();
    if (this.#cursors.get(key) === cursor) this.#cursors.delete(key);
  }

  stop(): void {
    for (const [key, cursor] of this.#cursors) this.#end(key, cursor);
  }
}

const keyOf = (reader: NodeId, database: string): string => `${reader} ${database}`;
