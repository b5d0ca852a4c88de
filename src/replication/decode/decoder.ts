import type { SignatureSecrets } from '../../catalog/signature.ts';
import { UNPREPARED_PREFIX } from '../../postgres/message-prefixes.ts';
import { lsn, ZERO_LSN, type Gid, type Lsn } from '../../runtime/ids.ts';
import type { PgError } from '../../runtime/errors.ts';
import { isApplyOrigin } from '../commit/origins.ts';
import {
  hasPrefix,
  Message,
  readBeginPrepare,
  readBeginXid,
  readCommitPrepared,
  readLsn,
  readRollbackPrepared,
  readStreamPrepare,
  readStreamXid,
  readTime,
} from '../pgoutput/messages.ts';
import { reportDdl, reportFeatures, type DecoderHandlers } from './decoder-handlers.ts';
import { ExpressDeliveries, type ExpressTransaction } from './express-deliveries.ts';
import { NeededTransactions } from './needed-transactions.ts';
import { PostponedMessages } from './postponed-messages.ts';
import { STALE_SNAPSHOT } from './stale-snapshots.ts';
import {
  isLargeStream,
  stableLength,
  StreamedTransactions,
  type Streamed,
  type StreamStore,
} from './streamed-transactions.ts';
import type { Subtransactions } from './subtransactions.ts';
import { isDdl, TransactionRecords, type ChangedTables } from './transaction-records.ts';
import { isCausedByChanges, UNKNOWN_OID, UNKNOWN_TABLES } from './undecodable.ts';
import { isBeforeExpiry, verifyUnprepared } from './unprepared-signature.ts';
import { Walsender, type WalsenderOptions } from './walsender.ts';

export interface DecoderOptions extends WalsenderOptions {
  readonly handlers: DecoderHandlers;
  /** The store that `handlers.changes` appends to. The decoder creates, truncates and renames its entries. */
  readonly streams: StreamStore;
  readonly subtransactions: Subtransactions;
  /** The secrets that verify the signed message that ends an unprepared transaction. */
  readonly secrets: SignatureSecrets;
  /** Whether to restart the walsender now to free its memory; see walsender-replacement.ts. */
  readonly needsReplacement: (relations: number, received: Lsn) => boolean;
  /** Whether a schema change may have committed after this position of the WAL. */
  readonly schemaChangedSince: (position: number) => boolean;
  /** Whether the walsender omits most keepalives, so that `received` can lag by a status interval. */
  readonly isQuiet?: boolean;
  /** Called repeatedly while the changes of a transaction in `Decoder.large` arrive. */
  readonly onLargeStream?: () => void;
  /** Called after each block of a streamed transaction. */
  readonly onBlock?: (streamed: Streamed) => void;
  /** Whether peers may have bytes of the transaction that a rollback to a savepoint can still undo. */
  readonly isTentative?: (streamed: Streamed) => boolean;
}

/** The number of decoded bytes between two calls of `handlers.decoding`. */
const PROGRESS_BYTES = 1024 * 1024;

/** Once a transaction reaches this size in bytes, it is worth starting its replay before it is fully decoded. */
const WORTH_OFFERING = 4 * PROGRESS_BYTES;

const isOurs = (gid: string) => gid.startsWith('pgmm:');

/**
 * Reads a database's WAL through its live slot, and passes every local prepared transaction to the handlers. Only
 * message headers are parsed, so peers receive the rows exactly as pgoutput wrote them.
 */
export class Decoder {
  readonly #options: DecoderOptions;
  readonly #records: TransactionRecords;
  readonly #walsender: Walsender;
  readonly #needed = new NeededTransactions();
  readonly #delivered = new ExpressDeliveries();
  /** The LSN up to which the WAL has been received and processed. */
  #received: Lsn = ZERO_LSN;
  #gid: Gid | undefined;
  /** The transaction being decoded, unless it is streamed. To skip the transaction, restart the walsender at `end`. */
  #current: { readonly xid: number; readonly end: Lsn } | undefined;
  /** The number of bytes of the current transaction since the last call of `handlers.decoding`. */
  #bytes = 0;
  /**
   * The gid of the transaction being decoded, if it may be a bypass: it was prepared outside the proxy, and has no
   * replication origin.
   */
  #externalGid: string | undefined;
  /**
   * The transactions that were prepared outside the proxy and have not ended yet, each with the tables that it changed.
   * max_prepared_transactions bounds the size of this map.
   */
  readonly #externalPrepared = new Map<string, ChangedTables>();
  readonly #streamed: StreamedTransactions;
  /** The transaction being decoded, if it was committed without being prepared. */
  #plain: { readonly xid: number; hasOrigin: boolean } | undefined;
  readonly #postponed: PostponedMessages;
  /** The transactions that are being decoded for the second time. */
  readonly #decodedAgain = new Set<Gid>();

  constructor(options: DecoderOptions) {
    this.#options = options;
    this.#walsender = new Walsender(options, {
      message: (bytes, at, end, position) => this.#onMessage(bytes, at, end, position),
      keepalive: (position) => this.#onKeepalive(position),
      closed: (error) => this.#onError(error),
      confirmed: () => this.#confirmable(),
      isQuiet: options.isQuiet === true,
      received: () => this.#received,
      isInTransaction: () => this.#current !== undefined,
      restarting: () => {
        this.#postponed.restarting();
        this.#streamed.close();
        this.#records.forgetRelations();
      },
      notStreaming: (xid, hasEnded) => options.handlers.notStreaming(xid, hasEnded),
      restartFailed: (error) => this.#close(error),
    });
    this.#postponed = new PostponedMessages(this.#walsender, {
      message: (message, position) => this.#onMessage(message, 0, message.length, position),
      error: (error) => this.#onError(error),
      close: (error) => this.#close(error),
    });
    this.#streamed = new StreamedTransactions(
      options.streams,
      (name, records) => {
        if (!options.handlers.changes(name, records)) this.#walsender.pause();
      },
      options.subtransactions,
    );
    this.#records = new TransactionRecords(
      (records) => {
        if (this.#gid !== undefined && !options.handlers.changes(this.#gid, records)) this.#walsender.pause();
      },
      () => {
        if (this.#gid !== undefined) options.handlers.nestedDdl(this.#gid);
      },
    );
  }

  /** Connects and starts streaming. Rejects with the server's error, which is 55006 if the slot is in use. */
  start(): Promise<void> {
    return this.#walsender.start();
  }

  /** Returns the LSN up to which the slot may advance. */
  #confirmable(): Lsn {
    this.#delivered.forgetUpTo(this.#received);
    return this.#delivered.confirmable(this.#needed.before ?? this.#received);
  }

  /** Confirms the slot's position now, ahead of the next periodic report. */
  confirm(): void {
    this.#walsender.sendStatus();
  }

  /** The large transactions that are being streamed. */
  get large(): readonly Streamed[] {
    return this.#streamed.large;
  }

  /** The prepared transaction whose changes are arriving, unless they are streamed. */
  get currentGid(): Gid | undefined {
    return this.#gid;
  }

  /**
   * Passes a transaction from the express reader to the handlers, unless this decoder has reached it first. All of it
   * is passed within this call, so the handlers never get parts of one transaction from two streams.
   */
  deliver(transaction: ExpressTransaction): void {
    const { gid, xid, end, records } = transaction;
    const { handlers, streams } = this.#options;
    const isReached = end <= this.#received || gid === this.#gid || this.#streamed.isOffered(xid);
    if (this.#walsender.isStopped || isReached || !this.#wants(gid)) return;
    this.#delivered.add(transaction);
    streams.begin(gid);
    for (const chunk of transaction.chunks) handlers.changes(gid, chunk);
    reportDdl(handlers, gid, transaction);
    reportFeatures(handlers, gid, records);
    handlers.prepared(gid, records.checksum, xid, end, false);
  }

  #wants(gid: Gid): boolean {
    return !this.#delivered.has(gid) && this.#options.handlers.wants(gid);
  }

  #onKeepalive(position: Lsn): void {
    if (this.#gid !== undefined || this.#postponed.isActive) return;
    this.#advance(position);
    const isBetweenTransactions = this.#current === undefined && this.#streamed.isEmpty;
    if (isBetweenTransactions && this.#options.needsReplacement(this.#records.relationCount, this.#received))
      this.#walsender.restart();
  }

  /**
   * Handles a failure of the walsender. If an undecodable change caused it, a new walsender would fail there too, so
   * the restart must skip that transaction.
   */
  #onError(error: PgError): void {
    if (!isCausedByChanges(error)) return this.#close(error);
    if (this.#postponed.isActive) return this.#postponed.addError(error);
    const { handlers } = this.#options;
    const streamed = this.#streamed.current;
    if (streamed !== undefined) {
      // An undecodable transaction is skipped by its end LSN, but a streamed transaction has not ended yet. So turn
      // streaming off: PostgreSQL then decodes the transaction only at its end, and not at all if it aborts.
      handlers.undecodable(error, streamed.xid, streamed.hasGid ? streamed.name : undefined);
      this.#walsender.restartWithoutStreaming(streamed.xid);
    } else if (this.#current !== undefined) {
      this.#skip(this.#current.xid, this.#current.end, error);
      this.#walsender.restart();
    } else this.#close(error);
  }

  #skip(xid: number, end: Lsn, error: PgError): void {
    const { handlers } = this.#options;
    const changed = new Map(this.#records.end()).set(UNKNOWN_OID, UNKNOWN_TABLES);
    handlers.undecodable(error, xid, this.#gid);
    if (this.#plain?.hasOrigin === false) handlers.bypass(xid, changed, end);
    if (this.#externalGid !== undefined) this.#externalPrepared.set(this.#externalGid, changed);
    this.#current = this.#gid = this.#plain = this.#externalGid = undefined;
    this.#advance(end);
  }

  #close(error: PgError): void {
    if (this.#walsender.isStopped) return;
    this.stop();
    this.#options.handlers.closed(error);
  }

  /** Lets the slot advance past a transaction whose changes are no longer needed. */
  finished(gid: Gid): void {
    this.#decodedAgain.delete(gid);
    if (this.#delivered.finish(gid)) return;
    this.#needed.finish(gid);
  }

  /**
   * Supplies the gid of a streamed transaction, so that peers can already fetch its first changes. pgoutput itself
   * sends the gid only at the end. Returns false if the transaction is not wanted, is no longer being streamed, or may
   * have to be decoded again. Also returns false while a replay could continue a head start that is later undone.
   */
  offer(xid: number, gid: Gid): boolean {
    const streamed = this.#streamed.find(xid);
    if (streamed === undefined || this.#options.schemaChangedSince(streamed.snapshotLoss.since)) return false;
    if (this.#options.isTentative?.(streamed) === true) return false;
    return this.#streamed.offer(xid, gid, (name) => this.#wants(name));
  }

  /** Resumes decoding after `handlers.changes` has returned false. */
  resume(): void {
    if (!this.#postponed.isActive) this.#walsender.resume();
  }

  /** The LSN up to which the WAL has been received and processed. */
  get received(): Lsn {
    return this.#received;
  }

  /**
   * Whether the decoder has nothing pending: no partly decoded transaction, no changes that are still needed, and no
   * open transaction that was prepared outside the proxy.
   */
  get isIdle(): boolean {
    const isWithin = this.#gid !== undefined || this.#plain !== undefined || this.#externalGid !== undefined;
    if (isWithin || !this.#delivered.areFinished) return false;
    return this.#needed.before === undefined && this.#externalPrepared.size === 0 && this.#streamed.isEmpty;
  }

  stop(): void {
    this.#walsender.stop();
    this.#streamed.close();
  }

  #advance(position: Lsn): void {
    if (position > this.#received) this.#received = position;
  }

  #onMessage(bytes: Buffer, at: number, end: number, position: number): void {
    if (this.#postponed.isActive) return this.#postponed.add(bytes.subarray(at, end), position);
    const { current } = this.#streamed;
    if (current !== undefined) return this.#onStreamedMessage(current, bytes, at, end, position);
    switch (bytes[at]) {
      case Message.streamStart:
        if (this.#awaitsCheck(readStreamXid(bytes, at), bytes.subarray(at, end), position)) return;
        return this.#streamed.start(bytes, at, position);
      case Message.streamAbort:
        return this.#onStreamAbort(bytes, at);
      case Message.streamPrepare:
        if (this.#awaitsCheck(readStreamPrepare(bytes, at).xid, bytes.subarray(at, end), position)) return;
        return this.#onStreamPrepare(bytes, at);
      case Message.streamCommit:
        this.#onStreamCommit(readStreamXid(bytes, at), readLsn(bytes, at + 14), readTime(bytes, at + 22));
        return this.#advance(readLsn(bytes, at + 14));
      case Message.beginPrepare:
        return this.#onBeginPrepare(bytes, at);
      case Message.prepare:
        this.#onPrepare();
        return this.#advance(readLsn(bytes, at + 10));
      case Message.commit:
        this.#onCommit(readLsn(bytes, at + 10));
        return this.#advance(readLsn(bytes, at + 10));
      case Message.commitPrepared:
        this.#onExternalEnd(readCommitPrepared(bytes, at), true, readLsn(bytes, at + 10));
        return this.#advance(readLsn(bytes, at + 10));
      case Message.rollbackPrepared:
        this.#onExternalEnd(readRollbackPrepared(bytes, at), false, readLsn(bytes, at + 10));
        return this.#advance(readLsn(bytes, at + 10));
      case Message.begin:
        this.#bytes = 0;
        this.#plain = { xid: readBeginXid(bytes, at), hasOrigin: false };
        this.#current = { xid: this.#plain.xid, end: lsn(readLsn(bytes, at + 1) + 1n) };
        return this.#records.begin(false);
      case Message.origin:
        if (this.#plain !== undefined) this.#plain.hasOrigin = true;
        this.#externalGid = undefined;
        return;
      case Message.message:
        // Ignore non-transactional messages, whose flag is 0. They arrive between transactions.
        if ((bytes[at + 1] & 1) === 1) this.#onLogicalMessage(bytes, at, end);
        return;
      default:
        this.#records.add(bytes, at, end);
        this.#count(end - at);
    }
  }

  #onStreamedMessage(streamed: Streamed, bytes: Buffer, at: number, end: number, position: number): void {
    if (isLargeStream(streamed)) this.#options.onLargeStream?.();
    if (bytes[at] === Message.streamStop) {
      streamed.snapshotLoss.onBlockEnd(position);
      this.#streamed.stop();
      // An unprepared transaction ends within a block.
      if (this.#streamed.find(streamed.xid) === streamed) this.#options.onBlock?.(streamed);
      return;
    }
    streamed.snapshotLoss.onMessage(position);
    if (bytes[at] === Message.origin) {
      streamed.hasOrigin = true;
      if (isApplyOrigin(bytes.toString('latin1', at + 9, end - 1))) streamed.records.begin(false);
      return;
    }
    const start = this.#streamed.unwrap(streamed, bytes, at);
    if (bytes[start] === Message.message && hasPrefix(bytes, start, UNPREPARED_PREFIX))
      return this.#onUnprepared(streamed, bytes.subarray(start, end));
    if (bytes[start] === Message.message) {
      streamed.hasDdl ||= isDdl(bytes, start, end);
      streamed.lastMessage = readLsn(bytes, start + 2);
    }
    streamed.records.add(bytes, start, end);
    if (this.#count(end - start) && !streamed.hasGid && stableLength(streamed) >= WORTH_OFFERING)
      this.#options.handlers.large(streamed.xid);
  }

  #onStreamPrepare(bytes: Buffer, at: number): void {
    const { gid, xid, prepareLsn, endLsn } = readStreamPrepare(bytes, at);
    const streamed = this.#streamed.end(xid);
    if (streamed === undefined)
      throw new Error(`transaction ${xid} was prepared, but none of its changes were received`);
    // PostgreSQL 15 can stream the transaction a second time, at the record just before its PREPARE. No subtransaction
    // ends after that record, so the stream is right.
    if (!this.#decodedAgain.delete(gid as Gid) && this.#mayBeStale(streamed, gid as Gid))
      return this.#decodeAgain(streamed, gid as Gid, lsn(prepareLsn - 1n));
    this.#complete(streamed, gid as Gid, { from: prepareLsn, end: endLsn, isUnprepared: false });
    this.#advance(endLsn);
  }

  /**
   * Whether a wanted transaction may have been decoded with old definitions; see stale-snapshots.ts. If it has its gid,
   * `offer` has found no schema change before its PREPARE.
   */
  #mayBeStale({ snapshotLoss, hasGid }: Streamed, gid: Gid): boolean {
    return (
      snapshotLoss.isPossible && !hasGid && this.#options.schemaChangedSince(snapshotLoss.since) && this.#wants(gid)
    );
  }

  /**
   * Discards a transaction, and has a new walsender send it again. That walsender streams nothing before `from`, so it
   * drops the subtransactions that were rolled back by then without decoding them.
   */
  #decodeAgain({ name }: Streamed, gid: Gid, from: Lsn): void {
    this.#decodedAgain.add(gid);
    this.#options.streams.release(name);
    this.#advance(from);
    this.#walsender.restart();
  }

  /**
   * Decodes an unprepared transaction again, from the probe's message, because the signed message must make PostgreSQL
   * stream it. A deferred trigger can roll back a subtransaction between the two, in which case the transaction fails.
   */
  #onStaleUnprepared(streamed: Streamed, gid: Gid): void {
    if (this.#decodedAgain.delete(gid)) {
      this.#options.streams.rename(streamed.name, gid);
      return this.#options.handlers.undecodable(STALE_SNAPSHOT, streamed.xid, gid);
    }
    this.#decodeAgain(streamed, gid, streamed.lastMessage ?? ZERO_LSN);
  }

  /** Handles the signed message that follows the last change of an unprepared transaction. */
  #onUnprepared(streamed: Streamed, message: Buffer): void {
    const { secrets, handlers } = this.#options;
    const signed = verifyUnprepared(secrets, streamed.xid, message, {
      mayCommit: (gid) => handlers.mayCommit(gid),
      wants: (gid) => this.#wants(gid),
    });
    if (signed === undefined) return;
    if (!signed.isAccepted) {
      streamed.secretRetiredAt = signed.retiredAt;
      return;
    }
    const { gid } = signed;
    if (this.#streamed.end(streamed.xid) === undefined) return;
    if (this.#mayBeStale(streamed, gid)) return this.#onStaleUnprepared(streamed, gid);
    const position = readLsn(message, 2);
    this.#complete(streamed, gid, { from: position, end: position, isUnprepared: true });
  }

  #onStreamAbort(bytes: Buffer, at: number): void {
    const query = this.#streamed.abort(bytes, at);
    if (query !== undefined) this.#postponed.until(query);
  }

  /**
   * Starts a check for aborted subtransactions, if one is needed. Returns true if `message` was postponed until that
   * check has finished.
   */
  #awaitsCheck(xid: number, message: Buffer, position: number): boolean {
    const query = this.#streamed.dropAborted(xid);
    if (query === undefined) return false;
    this.#postponed.until(query);
    this.#postponed.add(message, position);
    return true;
  }

  /**
   * Reports a streamed transaction whose changes are complete. `at.from` is the LSN of the record that completed it.
   */
  #complete(
    streamed: Streamed,
    gid: Gid,
    at: { readonly from: Lsn; readonly end: Lsn; readonly isUnprepared: boolean },
  ): void {
    const { handlers, streams } = this.#options;
    const changed = streamed.records.end();
    this.#records.copyRelationsFrom(streamed.records);
    if (!this.#wants(gid)) {
      streams.release(streamed.name);
      if (!isOurs(gid) && !streamed.hasOrigin && changed.size > 0) this.#externalPrepared.set(gid, changed);
      return;
    }
    streams.rename(streamed.name, gid);
    reportDdl(handlers, gid, streamed);
    reportFeatures(handlers, gid, streamed.records);
    this.#needed.add(gid, lsn(at.from - 1n));
    handlers.prepared(gid, streamed.records.checksum, streamed.xid, at.end, at.isUnprepared, streamed);
  }

  #onStreamCommit(xid: number, end: Lsn, time: number): void {
    const streamed = this.#streamed.end(xid);
    if (streamed === undefined) return;
    const changed = streamed.records.end();
    this.#records.copyRelationsFrom(streamed.records);
    this.#options.streams.release(streamed.name);
    // After a crash, an unprepared transaction from before a change of the secret can be decoded again.
    if (isBeforeExpiry(time, streamed.secretRetiredAt)) return;
    if (!streamed.hasOrigin && changed.size > 0) this.#options.handlers.bypass(xid, changed, end);
  }

  /** Counts decoded bytes, and calls `handlers.decoding` at intervals. Returns whether it made that call. */
  #count(bytes: number): boolean {
    this.#bytes += bytes;
    if (this.#bytes < PROGRESS_BYTES) return false;
    this.#bytes = 0;
    this.#options.handlers.decoding();
    return true;
  }

  #onBeginPrepare(bytes: Buffer, at: number): void {
    const { gid, prepareLsn, endLsn, xid } = readBeginPrepare(bytes, at);
    this.#bytes = 0;
    this.#plain = undefined;
    this.#current = { xid, end: endLsn };
    const wanted = this.#wants(gid as Gid);
    this.#records.begin(wanted);
    this.#externalGid = wanted || isOurs(gid) ? undefined : gid;
    if (!wanted) return;
    this.#options.streams.begin(gid as Gid);
    this.#gid = gid as Gid;
    // Keep the slot's confirmed position before the PREPARE record until `finished` is called, so that the transaction
    // can be decoded again.
    this.#needed.add(this.#gid, lsn(prepareLsn - 1n));
  }

  #onPrepare(): void {
    const changed = this.#records.end();
    const gid = this.#gid;
    const current = this.#current;
    this.#gid = this.#current = undefined;
    if (gid !== undefined && current !== undefined) {
      reportFeatures(this.#options.handlers, gid, this.#records);
      this.#options.handlers.prepared(gid, this.#records.checksum, current.xid, current.end, false);
    }
    if (this.#externalGid !== undefined && changed.size > 0) this.#externalPrepared.set(this.#externalGid, changed);
    this.#externalGid = undefined;
  }

  /** Handles the end of a transaction that was prepared outside the proxy. It counts as a bypass only if it commits. */
  #onExternalEnd({ xid, gid }: { xid: number; gid: string }, committed: boolean, end: Lsn): void {
    const changed = this.#externalPrepared.get(gid);
    if (changed === undefined) return;
    this.#externalPrepared.delete(gid);
    if (committed) this.#options.handlers.bypass(xid, changed, end);
  }

  #onCommit(end: Lsn): void {
    const plain = this.#plain;
    this.#plain = this.#current = undefined;
    if (plain === undefined) return;
    const changed = this.#records.end();
    if (!plain.hasOrigin && changed.size > 0) this.#options.handlers.bypass(plain.xid, changed, end);
  }

  #onLogicalMessage(bytes: Buffer, at: number, end: number): void {
    if (this.#gid !== undefined && isDdl(bytes, at, end)) this.#options.handlers.ddl(this.#gid);
    this.#records.add(bytes, at, end);
  }
}
