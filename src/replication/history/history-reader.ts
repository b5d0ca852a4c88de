import { checksumRecord } from '../../commit/checksum.ts';
import { COMMIT_WINDOW } from '../../commit/core/commit-progress.ts';
import { readNames } from '../../commit/gid.ts';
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
import { GroupParts, type Unit } from './group-parts.ts';

interface HistoryHandlers {
  /** A part of the transaction committed under `index`. False pauses the reader until `resume`. */
  piece(index: LogIndex, records: Buffer): boolean;
  /**
   * All of it was handed over. `time`: milliseconds of its decision. `after`: everything up to there has been handed
   * over. `members`: of a group.
   */
  committed(index: LogIndex, gid: string, time: number, after: LogIndex, members: readonly string[] | undefined): void;
  /** The server has nothing to send now: what was committed up to this position has been handed over. */
  caughtUp(position: Lsn): void;
  closed(error: PgError): void;
}

export interface HistoryReaderOptions {
  readonly connection: ConnectionOptions;
  /** The history slot, and the name of the copy of it that is read and disappears with the connection. */
  readonly slot: string;
  readonly copy: string;
  readonly publication: string;
  /** Commits up to here are passed over. */
  readonly after: LogIndex;
  /** Only which transactions there are, not what they changed. */
  readonly headersOnly: boolean;
  readonly handlers: HistoryHandlers;
}

/** Milliseconds between two questions how far the server is. */
const STATUS_INTERVAL = 250;
const POSTGRES_EPOCH_MS = 946_684_800_000;

/**
 * Reads what this node has committed, of all origins, in commit order. Each transaction bears its log index, as the
 * committer stored it as the position of its replication origin. In the order "strict" that is log order; in the order
 * "relaxed" a commit comes at most COMMIT_WINDOW entries early. A group comes as one, with its last member.
 */
export class HistoryReader {
  readonly #options: HistoryReaderOptions;
  readonly #records: TransactionRecords;
  #stream: ReplicationStream | undefined;
  #index: LogIndex | undefined;
  /** Of a transaction that belongs to a later entry. */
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

  /** Rejects when the slot is not there, or its WAL is not. */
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
      asks: true,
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

  resume(): void {
    this.#stream?.resume();
  }

  stop(): void {
    this.#stream?.stop();
  }

  #onRecords(records: Buffer): void {
    this.#part?.push(records);
    if (this.#index !== undefined) this.#handOver(this.#index, records);
  }

  #handOver(index: LogIndex, records: Buffer): void {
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

  /** The position of the committer's origin is the log index; whatever has another origin is not the cluster's. */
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
    // The flag says whether it belongs to a transaction; those that don't come between transactions.
    if ((bytes[at + 1] & 1) === 0) {
      if (prefix === GROUP_PREFIX) this.#groups.announce(content.toString('latin1'));
      return;
    }
    if (prefix === GID_PREFIX) this.#gid = content.toString('latin1');
    this.#records.add(bytes, at, end);
  }

  #onCommit(position: Lsn): void {
    this.#records.end();
    if (!this.#options.headersOnly) this.#onRecords(checksumRecord(readNames(this.#gid).gid, this.#records.checksum));
    const [index, part] = [this.#index, this.#part];
    this.#index = this.#part = undefined;
    if (position > this.#received) this.#received = position;
    if (part !== undefined) return this.#groups.keep(this.#gid, part);
    const unit = this.#complete(index);
    if (index === undefined || unit === undefined) return;
    for (const records of unit.records) this.#handOver(index, records);
    this.#after = Math.max(this.#after, this.#isStrict ? index : index - COMMIT_WINDOW) as LogIndex;
    this.#options.handlers.committed(index, unit.gid, this.#time, this.#after, unit.members);
  }

  /** `index`: undefined where nobody wants it. */
  #complete(index: LogIndex | undefined): Unit | undefined {
    try {
      return this.#groups.complete(this.#gid, !this.#options.headersOnly);
    } catch (error) {
      if (index !== undefined) this.#options.handlers.closed(new PgError('55000', (error as Error).message));
      return undefined;
    }
  }
}
