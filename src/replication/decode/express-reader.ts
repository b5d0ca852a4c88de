import { ServerConnection } from '../../postgres/connection.ts';
import { PgError } from '../../runtime/errors.ts';
import { lsn, parseLsn, type Gid, type Lsn } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { Message, readBeginPrepare, readBeginXid, readLsn } from '../pgoutput/messages.ts';
import type { ExpressTransaction } from './express-deliveries.ts';
import { ReplicationStream } from './replication-stream.ts';
import { LARGE_TRANSACTION } from './streamed-transactions.ts';
import { isDdl, TransactionRecords } from './transaction-records.ts';
import { pgoutputOptions, type WalsenderOptions } from './walsender.ts';

export interface ExpressHandlers {
  /** Receives a complete prepared transaction. The argument is valid only during the call. */
  prepared(transaction: ExpressTransaction): void;
  /** The transaction is too large for this reader, and is left to the decoder. */
  skipped(xid: number): void;
  /** The reader has stopped within a large transaction. A new reader that starts at `end` does not receive it. */
  overrun(end: Lsn): void;
  /** The reader could not start, or has lost its stream. It has stopped. */
  failed(error: unknown): void;
}

export interface ExpressReaderOptions extends Pick<WalsenderOptions, 'connection' | 'slot' | 'publication'> {
  /** Transactions that were prepared before this LSN are not decoded. */
  readonly from: Lsn;
  readonly handlers: ExpressHandlers;
}

export const EXPRESS_SLOT_PREFIX = 'pgmm_express_';

/** Beyond this logical_decoding_work_mem, the walsender writes the changes of large transactions to pg_replslot. */
const WORK_MEM = '32MB';
const STATUS_INTERVAL = 1000;
/** The bytes that are added to the size of each message, because PostgreSQL's work depends mostly on their number. */
const MESSAGE_OVERHEAD = 128;
/** About how many times faster a new walsender rereads WAL than a walsender sends changes. */
const REREAD_SPEEDUP = 8n;

/**
 * Returns no row unless the copy leaves room for work that cannot do without it. A node that catches up needs a slot
 * and a walsender for each database, and each suspended decoder needs a walsender to resume.
 */
const copySlot = (slot: string, copy: string): string => `
SELECT restart_lsn, pg_catalog.pg_copy_logical_replication_slot(slot_name, ${literal(copy)}, true)
FROM pg_catalog.pg_replication_slots, (
    SELECT count(*) AS databases, count(*) FILTER (WHERE NOT active) AS suspended
    FROM pg_catalog.pg_replication_slots WHERE starts_with(slot_name, 'pgmm_live_')) live
WHERE slot_name = ${literal(slot)}
  AND (SELECT count(*) FROM pg_catalog.pg_replication_slots) + databases < current_setting('max_replication_slots')::int
  AND (SELECT count(*) FROM pg_catalog.pg_stat_get_wal_senders()) + databases + suspended
    <= current_setting('max_wal_senders')::int`;

/**
 * Reads small prepared transactions from a temporary copy of the live slot (docs/internals/large-transactions.md). Its
 * walsender does not stream, so it passes the rows of an open transaction without converting or sending them.
 */
export class ExpressReader {
  readonly #options: ExpressReaderOptions;
  readonly #records = new TransactionRecords(
    (records) => this.#collected?.chunks.push(records),
    () => {
      if (this.#collected !== undefined) this.#collected.hasNestedDdl = true;
    },
  );
  #server: ServerConnection | undefined;
  #stream: ReplicationStream | undefined;
  #restartLsn: Lsn;
  #received: Lsn;
  /** The transaction being received. The reader stops if its `size` exceeds `limit`. */
  #current: { readonly xid: number; readonly end: Lsn; readonly limit: number; size: number } | undefined;
  /** The changes of the current transaction, as long as it is a small prepared transaction. */
  #collected: ExpressTransaction | undefined;
  readonly #lifecycle = new Lifecycle();

  constructor(options: ExpressReaderOptions) {
    this.#options = options;
    this.#restartLsn = this.#received = options.from;
  }

  start(): void {
    this.#connect().catch((error: unknown) => this.#fail(error));
  }

  /** Closes the connection, which drops the slot. No handler is called afterwards. */
  stop(): void {
    this.#lifecycle.stop();
    if (this.#stream?.hasBegun === true) this.#stream.stop();
    this.#stream = undefined;
    this.#server?.destroy();
  }

  async #connect(): Promise<void> {
    const { connection, slot, publication, from } = this.#options;
    const settings = { ...connection.settings, logical_decoding_work_mem: WORK_MEM };
    const server = await ServerConnection.connect({ ...connection, replication: true, settings });
    this.#server = server;
    if (this.#lifecycle.isStopped()) {
      server.end();
      return;
    }
    const copy = `${EXPRESS_SLOT_PREFIX}${server.pid}`;
    const restartLsn = (await server.query(copySlot(slot, copy))).at(0)?.[0];
    if (typeof restartLsn !== 'string')
      throw new PgError('53400', 'PostgreSQL has no spare replication slot or walsender');
    this.#restartLsn = parseLsn(restartLsn);
    this.#stream = new ReplicationStream(server, {
      message: (bytes, at, end) => this.#onMessage(bytes, at, end),
      keepalive: (position) => {
        if (position > this.#received) this.#received = position;
      },
      confirmed: () => this.#received,
      closed: (error) => this.#fail(error),
    });
    await this.#stream.start(copy, pgoutputOptions(server, publication, false), STATUS_INTERVAL, from);
  }

  #fail(error: unknown): void {
    if (this.#lifecycle.isStopped()) return;
    this.stop();
    this.#options.handlers.failed(error);
  }

  #onMessage(bytes: Buffer, at: number, end: number): void {
    switch (bytes[at]) {
      case Message.beginPrepare:
        return this.#onBeginPrepare(bytes, at);
      case Message.begin:
        return this.#begin(readBeginXid(bytes, at), lsn(readLsn(bytes, at + 1) + 1n));
      case Message.prepare:
      case Message.commit:
        this.#records.end();
        if (this.#collected !== undefined) this.#options.handlers.prepared(this.#collected);
        this.#current = this.#collected = undefined;
        return;
      default:
        return this.#onChange(bytes, at, end);
    }
  }

  #onBeginPrepare(bytes: Buffer, at: number): void {
    const { gid, xid, prepareLsn, endLsn } = readBeginPrepare(bytes, at);
    this.#collected = {
      gid: gid as Gid,
      xid,
      before: lsn(prepareLsn - 1n),
      end: endLsn,
      records: this.#records,
      chunks: [],
      hasDdl: false,
      hasNestedDdl: false,
    };
    this.#begin(xid, endLsn);
  }

  #begin(xid: number, end: Lsn): void {
    // Receive and discard a large transaction for as long as that is cheaper than starting a new walsender after it.
    const limit = Math.max(LARGE_TRANSACTION, Number((end - this.#restartLsn) / REREAD_SPEEDUP));
    this.#current = { xid, end, limit, size: 0 };
    this.#records.begin(this.#collected !== undefined);
  }

  #onChange(bytes: Buffer, at: number, end: number): void {
    const current = this.#current;
    // Non-transactional messages, COMMIT PREPARED and ROLLBACK PREPARED arrive between transactions.
    if (current === undefined) return;
    const { handlers } = this.#options;
    current.size += end - at + MESSAGE_OVERHEAD;
    if (this.#collected !== undefined && current.size > LARGE_TRANSACTION) {
      this.#collected = undefined;
      this.#records.end();
      handlers.skipped(current.xid);
    }
    if (current.size > current.limit) {
      this.stop();
      return handlers.overrun(current.end);
    }
    if (this.#collected !== undefined) {
      this.#collected.hasDdl ||= bytes[at] === Message.message && isDdl(bytes, at, end);
    }
    // A discarded transaction is added too, because the walsender describes each relation only once.
    this.#records.add(bytes, at, end);
  }
}
