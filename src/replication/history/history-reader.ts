import { checksumRecord } from '../../commit/checksum.ts';
import { COMMIT_WINDOW } from '../../commit/core/commit-progress.ts';
import { parseGidList } from '../../commit/gid.ts';
import { GID_PREFIX, GROUP_PREFIX } from '../../postgres/message-prefixes.ts';
import { PgError } from '../../runtime/errors.ts';
import { logIndex, ZERO_LSN, type LogIndex, type Lsn } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import { ServerConnection, type ConnectionOptions } from '../../postgres/connection.ts';
import { parseCommitOrigin } from '../commit/commit-origins.ts';
import { isApplyOrigin } from '../commit/origins.ts';
import { Message, readLogicalMessage, readLsn } from '../pgoutput/messages.ts';
import { ReplicationStream } from '../decode/replication-stream.ts';
import { TransactionRecords } from '../decode/transaction-records.ts';
import { GroupParts, type CommittedEntry } from './group-parts.ts';

interface HistoryHandlers {
  /**
   * Receives the next records of the transaction at log index `index`. Returning false pauses the reader until `resume`
   * is called.
   */
  piece(index: LogIndex, records: Buffer): boolean;
  /**
   * Called when all changes of the log entry `index` have been passed to `piece`.
   *
   * - `time` is when the commit was decided, in milliseconds.
   * - `after` is the log index up to which all entries have been delivered.
   * - `members` lists the transactions if the entry is a group.
   */
  committed(index: LogIndex, gid: string, time: number, after: LogIndex, members: readonly string[] | undefined): void;
  /** The server has nothing more to send for now: all commits up to this LSN have been delivered. */
  caughtUp(position: Lsn): void;
  closed(error: PgError): void;
}

export interface HistoryReaderOptions {
  readonly connection: ConnectionOptions;
  /** `slot` names the history slot. The reader uses a temporary copy of that slot, named `copy`. */
  readonly slot: string;
  readonly copy: string;
  readonly publication: string;
  /** Commits up to this log index are skipped. */
  readonly after: LogIndex;
  /** Whether to list the transactions without their changes. */
  readonly headersOnly: boolean;
  readonly handlers: HistoryHandlers;
}

/** The milliseconds between two requests for the walsender's position. */
const STATUS_INTERVAL = 250;
const POSTGRES_EPOCH_MS = 946_684_800_000;

/**
 * Reads the transactions that this node has committed, wherever they originated, in commit order. Each carries its log
 * index, which the committer stored as the position of its replication origin. With the commit order "strict", commits
 * arrive in log order; with "relaxed", a commit can be up to COMMIT_WINDOW entries early. A group is delivered as one
 * entry, when its last transaction arrives.
 */
export class HistoryReader {
  readonly #options: HistoryReaderOptions;
  readonly #records: TransactionRecords;
  #stream: ReplicationStream | undefined;
  #index: LogIndex | undefined;
  /** The buffered records of the current transaction, if it belongs to a group whose last commit is still to come. */
  #part: Buffer[] | undefined;
  readonly #groups = new GroupParts();
  #gid = '';
  #time = 0;
  #isStrict = true;
  #after: LogIndex;
  #received: Lsn = ZERO_LSN;

  constructor(options: HistoryReaderOptions) {
    this.#options = options;
    this.#after = options.after;
    this.#records = new TransactionRecords((records) => this.#onRecords(records));
  }

  /** Copies the slot and starts streaming. Rejects if the slot does not exist or has lost its WAL. */
  async start(): Promise<void> {
    const { connection, slot, copy, publication, handlers } = this.#options;
    const server = await ServerConnection.connect({ ...connection, replication: true });
    const stream = new ReplicationStream(server, {
      message: (bytes, at, end) => this.#onMessage(bytes, at, end),
      keepalive: (position) => {
        if (this.#index !== undefined) return;
        if (position > this.#received) this.#received = position;
        handlers.caughtUp(position);
      },
      confirmed: () => this.#received,
      closed: (error) => handlers.closed(error),
      requestsReply: true,
    });
    try {
      await server.query(
        `SELECT pg_catalog.pg_copy_logical_replication_slot(${literal(slot)}, ${literal(copy)}, true)`,
      );
      const version = server.serverVersion >= 160_000 ? '4' : '3';
      await stream.start(
        copy,
        { proto_version: version, publication_names: publication, messages: 'true' },
        STATUS_INTERVAL,
      );
    } catch (error) {
      server.destroy();
      throw error;
    }
    this.#stream = stream;
  }

  pause(): void {
    this.#stream?.pause();
  }

  resume(): void {
    this.#stream?.resume();
  }

  stop(): void {
    this.#stream?.stop();
  }

  #onRecords(records: Buffer): void {
    this.#part?.push(records);
    if (this.#index !== undefined) this.#emit(this.#index, records);
  }

  #emit(index: LogIndex, records: Buffer): void {
    if (!this.#options.handlers.piece(index, records)) this.#stream?.pause();
  }

  #onMessage(bytes: Buffer, at: number, end: number): void {
    switch (bytes[at]) {
      case Message.begin:
        this.#index = this.#part = undefined;
        this.#gid = '';
        this.#time = Number(bytes.readBigInt64BE(at + 9) / 1000n) + POSTGRES_EPOCH_MS;
        return this.#records.begin(false);
      case Message.origin:
        return this.#onOrigin(bytes, at, end);
      case Message.commit:
        return this.#onCommit(readLsn(bytes, at + 10));
      case Message.message:
        return this.#onLogicalMessage(bytes, at, end);
      default:
        this.#records.add(bytes, at, end);
    }
  }

  /**
   * Handles an ORIGIN message, whose position is the transaction's log index. In a group, only the last transaction has
   * the index, and the others have 0. A transaction is skipped if its replication origin is not one of the proxy's.
   */
  #onOrigin(bytes: Buffer, at: number, end: number): void {
    const name = bytes.toString('latin1', at + 9, end - 1);
    const index = logIndex(Number(readLsn(bytes, at + 1)));
    const committer = parseCommitOrigin(name);
    if (index === 0 && (committer !== undefined || isApplyOrigin(name))) this.#part = [];
    else if (committer === undefined || index <= this.#options.after) return;
    else {
      this.#index = index;
      this.#isStrict = committer.lanes === 1;
    }
    this.#records.begin(!this.#options.headersOnly);
  }

  #onLogicalMessage(bytes: Buffer, at: number, end: number): void {
    const { prefix, content } = readLogicalMessage(bytes.subarray(at, end));
    // A flag of 0 marks a non-transactional message, which arrives between transactions.
    if ((bytes[at + 1] & 1) === 0) {
      if (prefix === GROUP_PREFIX) this.#groups.announce(content.toString('latin1'));
      return;
    }
    if (prefix === GID_PREFIX) this.#gid = content.toString('latin1');
    this.#records.add(bytes, at, end);
  }

  #onCommit(position: Lsn): void {
    this.#records.end();
    if (!this.#options.headersOnly)
      this.#onRecords(checksumRecord(parseGidList(this.#gid).gid, this.#records.checksum));
    const [index, part] = [this.#index, this.#part];
    this.#index = this.#part = undefined;
    if (position > this.#received) this.#received = position;
    if (part !== undefined) return this.#groups.keep(this.#gid, part);
    const entry = this.#complete(index);
    if (index === undefined || entry === undefined) return;
    for (const records of entry.records) this.#emit(index, records);
    this.#after = Math.max(this.#after, this.#isStrict ? index : index - COMMIT_WINDOW) as LogIndex;
    this.#options.handlers.committed(index, entry.gid, this.#time, this.#after, entry.members);
  }

  /**
   * Returns the current transaction, or the group that ends with it. If reading began in the middle of the group, some
   * of its transactions are missing. That is reported as an error, unless the caller skips the group anyway (`index` is
   * undefined).
   */
  #complete(index: LogIndex | undefined): CommittedEntry | undefined {
    try {
      return this.#groups.complete(this.#gid, !this.#options.headersOnly);
    } catch (error) {
      if (index !== undefined) this.#options.handlers.closed(new PgError('55000', (error as Error).message));
      return undefined;
    }
  }
}
