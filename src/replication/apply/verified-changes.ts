import { ChecksumVerifier, isChecksumFailure } from '../../commit/checksum.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';
import { bufferOf, isPlaceholder, pieces, type RecordSource } from './pieces.ts';
import { RecordReader } from './record-reader.ts';
import type { TransactionReplay } from './transaction-replay.ts';

/**
 * The SQLSTATE classes that corrupted change data cannot cause: lost connections, conflicts, cancellations and failures
 * of a machine.
 */
const INDEPENDENT_OF_CHANGES = /^(08|40|5[378])/;

/** The state after a head start has read the first changes. `records` are read, but not yet replayed. */
export interface ReadChanges {
  readonly verifier: ChecksumVerifier;
  readonly reader: RecordReader;
  readonly records: Iterable<Buffer>;
}

/** Reads a transaction's changes for one replay attempt, and verifies their checksum while passing them on. */
export class VerifiedChanges {
  readonly source: RecordSource;
  readonly #verifier: ChecksumVerifier;
  readonly #begun: ReadChanges | undefined;
  #isRead = false;

  /** With `begun`, the source must be remote. */
  constructor(gid: Gid, source: RecordSource, requiresChecksum: boolean, begun?: ReadChanges) {
    this.source = source;
    this.#begun = begun;
    const isRequired = requiresChecksum && !(source.isDecided === true && isPlaceholder(source));
    this.#verifier = begun?.verifier ?? new ChecksumVerifier({ gid, members: source.members, isRequired });
  }

  /**
   * Passes all records to the replay. If all changes are in memory, their checksum is verified first. A large
   * transaction arrives in pieces, and is verified only after the last piece. `onPiece` is called for each piece, and
   * can throw to stop the replay.
   */
  async feed(replay: TransactionReplay, onPiece: () => void): Promise<void> {
    const { source } = this;
    const reader = this.#begun?.reader ?? new RecordReader();
    if (source.type === 'inline') {
      const bytes = bufferOf(source.data);
      this.#verifier.push(bytes);
      this.#finish();
      await replayAll(replay, reader.push(bytes, replay.takeRun));
    } else {
      await replayAll(replay, this.#begun?.records ?? []);
      for await (const bytes of pieces(source, this.#verifier.received)) {
        this.#verifier.push(bytes);
        onPiece();
        await replayAll(replay, reader.push(bytes, replay.takeRun));
      }
      this.#finish();
    }
    reader.finish();
    this.#verifier.confirmReplayed(replay.records);
  }

  #finish(): void {
    this.#isRead = true;
    this.#verifier.finish();
  }

  /**
   * Returns the error to report for a failed replay. Damaged changes can make a statement fail before the checksum is
   * verified: a piece that arrives twice causes a duplicate key, for example. So this reads the remaining changes, and
   * returns:
   *
   * - `error`, if the checksum matches;
   * - the checksum error, if it does not match;
   * - the read error, if the changes cannot be read, because the cause is then unknown.
   */
  async causeOf(error: PgError, onPiece: () => void): Promise<PgError> {
    if (this.#isRead || isChecksumFailure(error) || INDEPENDENT_OF_CHANGES.test(error.sqlstate)) return error;
    const { source } = this;
    try {
      const rest = source.type === 'inline' ? [bufferOf(source.data)] : pieces(source, this.#verifier.received);
      for await (const bytes of rest) {
        this.#verifier.push(bytes);
        onPiece();
      }
      this.#finish();
      return error;
    } catch (failure) {
      return failure instanceof PgError ? failure : new PgError('XX000', (failure as Error).message);
    }
  }
}

async function replayAll(replay: TransactionReplay, records: Iterable<Buffer>): Promise<void> {
  for (const record of records) {
    const wait = replay.record(record);
    if (wait !== undefined) await wait;
  }
}
