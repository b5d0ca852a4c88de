import type { Checksum } from '../../commit/checksum.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Gid, Lsn } from '../../runtime/ids.ts';
import type { Streamed } from './streamed-transactions.ts';
import type { ChangedTables, TransactionRecords } from './transaction-records.ts';

/** The receiver of what a `Decoder` finds in the WAL. */
export interface DecoderHandlers {
  /** Whether the transaction was begun by the current proxy process, and its changes are still needed. */
  wants(gid: Gid): boolean;
  /** Whether the transaction's commit has begun on this proxy, and has not ended. */
  mayCommit(gid: Gid): boolean;
  /**
   * Receives the next records of a transaction, in the format of `TransactionRecords`. Returning false pauses the
   * decoder until `resume` is called.
   */
  changes(gid: Gid, records: Buffer): boolean;
  /** Reports that the decoder is making progress with a large transaction, which delays all later ones. */
  decoding(): void;
  /**
   * Reports a large streamed transaction that is not fully decoded yet. Called repeatedly as the transaction grows,
   * until `Decoder.offer` supplies its gid.
   */
  large(xid: number): void;
  /** The transaction contains a schema statement. */
  ddl(gid: Gid): void;
  /** The transaction contains a schema statement that ran inside a function, a DO block or a trigger. */
  nestedDdl(gid: Gid): void;
  /** The transaction may rename an object, or has written values that name objects. */
  names?(gid: Gid, use: 'rename' | 'stored name'): void;
  /** The transaction may change roles. */
  roles(gid: Gid): void;
  /** The transaction sends these notifications when it commits. */
  notifies(gid: Gid, messages: readonly Buffer[]): void;
  /**
   * Called when all of a transaction's changes have been passed to `changes`.
   *
   * - `checksum` covers those changes, and the handler must append it to them.
   * - `end` is the LSN after the transaction's last WAL record.
   * - `isUnprepared` is true for an unprepared transaction, which is still open (docs/internals/unprepared.md).
   * - `streamed` is the object that `DecoderOptions.onBlock` has received, if the transaction was streamed.
   */
  prepared(gid: Gid, checksum: Checksum, xid: number, end: Lsn, isUnprepared: boolean, streamed?: Streamed): void;
  /** A transaction has changed these tables directly on PostgreSQL, bypassing the proxy, and committed at `end`. */
  bypass(xid: number, relations: ChangedTables, end: Lsn): void;
  /**
   * PostgreSQL cannot decode a transaction, and no more of its records will arrive. `gid` is set if `wants` had
   * accepted the transaction.
   */
  undecodable(error: PgError, xid: number, gid: Gid | undefined): void;
  /**
   * To get past the undecodable transaction `xid`, the decoder has turned off pgoutput's `streaming` option. Called
   * repeatedly until the option is on again. Unprepared transactions need streaming, and cannot be decoded meanwhile.
   */
  notStreaming(xid: number, hasEnded: boolean): void;
  /** The replication stream has ended, and the decoder has stopped. */
  closed(error: PgError): void;
}

export function reportDdl(handlers: DecoderHandlers, gid: Gid, found: Pick<Streamed, 'hasDdl' | 'hasNestedDdl'>): void {
  if (found.hasDdl) handlers.ddl(gid);
  if (found.hasNestedDdl) handlers.nestedDdl(gid);
}

export function reportFeatures(handlers: DecoderHandlers, gid: Gid, records: TransactionRecords): void {
  if (records.mayChangeRoles) handlers.roles(gid);
  if (records.mayRename) handlers.names?.(gid, 'rename');
  if (records.storesNames) handlers.names?.(gid, 'stored name');
  if (records.notifications.length > 0) handlers.notifies(gid, records.notifications);
}
