import { checksumRecord, extendChecksum, isChecksumFailure, type Checksum } from '../../commit/checksum.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Gid, Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { ServerConnection, type ConnectionOptions } from '../../postgres/connection.ts';
import { AuditFailure } from '../audit/audit.ts';
import { SpoolSummary, type EarlySummary } from '../audit/spool-summary.ts';
import type { OwnTransactions } from '../decode/own-transactions.ts';
import type { TransactionSpool } from '../decode/spool.ts';
import type { ReplicaEvents } from '../events.ts';
import { EarlyScan, noFindings } from './early-scan.ts';
import { LockSurvey, type SurveyTarget } from './lock-survey.ts';
import type { SharedWalIndex } from './wal-index.ts';
import { UnknownWalFormat } from '../../runtime/postgres-versions.ts';

export interface LockCompletionOptions {
  readonly connection: ConnectionOptions;
  /** The slot that the transactions are decoded from. */
  readonly slot: () => string;
  readonly walIndex: SharedWalIndex;
  readonly spool: TransactionSpool;
  /** The key of the database in the decision log. */
  readonly key: string;
  readonly own: Pick<OwnTransactions, 'onDecoded' | 'mayCommit'>;
  readonly events: Pick<ReplicaEvents, 'decoding' | 'undecodable'>;
  /** Called with the connection that `LockCompletion` opens. The receiver is responsible for closing it. */
  readonly connected: (connection: ServerConnection) => void;
  readonly isClosed: () => boolean;
  readonly log: Logger;
}

/**
 * Appends a list of row and table locks to decoded transactions of one database, so that peers take those locks too.
 * Also runs their audit, which reads the same WAL.
 */
export class LockCompletion {
  readonly #options: LockCompletionOptions;
  /** Finds a transaction's locks. It is created, with its connection, when the first transaction needs it. */
  #survey: Promise<LockSurvey> | undefined;

  constructor(options: LockCompletionOptions) {
    this.#options = options;
  }

  /** Returns a scan for a running transaction whose WAL begins after `from`. Pass it to `complete`. */
  earlyScan(xid: number, from: Lsn, sent: EarlySummary): EarlyScan {
    return new EarlyScan(
      { ...noFindings(xid), sent },
      from,
      async (findings) => {
        await (await this.#opened()).scanAhead(findings, from);
        await sent.advance();
      },
      // A rollback lets PostgreSQL remove the WAL. `complete` reports any other cause, if it lasts.
      (error) => this.#options.log.debug({ err: error, xid }, 'could not examine the WAL of a running transaction'),
    );
  }

  /**
   * Appends the transaction's locks and final checksum to the spool. If the locks cannot be determined, the transaction
   * fails, because it must not be replayed without them. `decoded` is the checksum of its changes.
   */
  async complete(gid: Gid, decoded: Checksum, target: SurveyTarget, scan?: EarlyScan): Promise<void> {
    const { spool, key, own, events, isClosed } = this.#options;
    try {
      const survey = await this.#opened();
      const early = await scan?.finish(target.from);
      const isAudited = target.isAudited === true && own.mayCommit(gid) && spool.failureOf(gid) === undefined;
      const summary = isAudited ? (early?.sent.summary ?? new SpoolSummary()) : undefined;
      const sent = await summary?.finish(spool, gid, decoded);
      const records = await survey.findLocks({ ...target, early }, () => events.decoding(key), sent);
      // It is safe to stop here: after a reconnect, the transaction is decoded again and this method runs again.
      if (isClosed()) return;
      let checksum = decoded;
      for (const record of records) {
        checksum = extendChecksum(checksum, record, 1);
        if (spool.append(gid, record)) continue;
        await spool.settled(gid);
        if (isClosed()) return;
      }
      spool.append(gid, checksumRecord(gid, checksum));
    } catch (error) {
      if (isClosed()) return;
      this.#fail(gid, error as Error);
    }
    own.onDecoded(gid, key, spool.complete(gid));
  }

  #fail(gid: Gid, error: Error): void {
    const { spool, own, events, log } = this.#options;
    const isRefused = error instanceof PgError && (error instanceof AuditFailure || isChecksumFailure(error));
    const failure = isRefused || error instanceof UnknownWalFormat ? error : locksUnknown(error);
    spool.fail(gid, failure);
    // A transaction that was aborted meanwhile may have lost its locks, its tables and a part of its changes.
    if (!own.mayCommit(gid)) return log.debug({ err: error, gid }, 'could not examine the WAL of an ended transaction');
    if (isRefused) log.warn({ err: error, gid }, 'the WAL audit refused a transaction');
    else log.error({ err: error, gid }, 'could not determine the locks of a transaction');
    // A sole member has no peer that would find the failure in the spool.
    events.undecodable(gid, failure);
  }

  #opened(): Promise<LockSurvey> {
    this.#survey ??= this.#open().catch((error: unknown) => {
      // The failure may be temporary, so let the next transaction try again.
      this.#survey = undefined;
      throw error;
    });
    return this.#survey;
  }

  async #open(): Promise<LockSurvey> {
    const connection = await ServerConnection.connect(this.#options.connection);
    let survey: LockSurvey;
    try {
      survey = await LockSurvey.open(connection, this.#options.slot(), this.#options.walIndex);
    } catch (error) {
      connection.destroy();
      throw error;
    }
    this.#options.connected(connection);
    return survey;
  }
}

function locksUnknown({ message }: Error): PgError {
  return new PgError('58030', `could not determine the locks of the transaction: ${message}`, {
    hint: 'Retry the transaction.',
  });
}
