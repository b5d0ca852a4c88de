// PostgreSQL can decode a streamed transaction with an outdated catalog snapshot. When a schema change commits, the
// walsender queues a new snapshot among the changes of each open transaction. If it then finds, in the middle of a
// block, that the current subtransaction has been rolled back, it discards the rest of the block, and with it that
// snapshot (ReorderBufferResetTXN). Later rows get the old columns, names and enum labels. The stream does not show
// this, so the decoder reads a transaction again if it may have happened. See docs/internals/checksums.md.

import type { ControlClient } from '../../postgres/control-client.ts';
import { PgError } from '../../runtime/errors.ts';
import { parseLsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';

/**
 * PostgreSQL does not report the abort of a subtransaction that has spilled thousands of TOAST chunks. If it has sent
 * none of its rows either, the only sign is a block that ends at least this many bytes of WAL after its last message.
 */
const SILENT_BYTES = 2 * 1024 * 1024;

/** Whether a streamed transaction may have lost a snapshot. Positions are those of `StreamHandlers.message`. */
export class SnapshotLoss {
  /** The position of the transaction's first change. */
  readonly since: number;
  #last: number;
  #isPossible = false;

  constructor(since: number) {
    this.since = this.#last = since;
  }

  get isPossible(): boolean {
    return this.#isPossible;
  }

  onMessage(position: number): void {
    if (position > this.#last) this.#last = position;
  }

  onBlockEnd(position: number): void {
    this.#isPossible ||= position - this.#last >= SILENT_BYTES;
  }

  onRollback(): void {
    this.#isPossible = true;
  }
}

const END_OF_WAL = 'SELECT pg_catalog.pg_current_wal_insert_lsn()::pg_catalog.text AS position';

/**
 * Keeps an upper bound on the WAL position of a database's last schema change. The decoder cannot find that position,
 * because PostgreSQL 16 and later omit other nodes' transactions from its stream.
 */
export class LastSchemaChange {
  readonly #server: Pick<ControlClient, 'ask'>;
  readonly #log: Logger;
  #position = -Infinity;
  #calls = 0;

  constructor(server: Pick<ControlClient, 'ask'>, log: Logger) {
    this.#server = server;
    this.#log = log;
  }

  /** Called before and after a schema change commits. `isChanging` is true while any such commit is in progress. */
  changed(isChanging: boolean): void {
    const call = ++this.#calls;
    this.#position = Infinity;
    if (isChanging) return;
    this.#server.ask<{ position: string }>(END_OF_WAL).then(
      ({ rows }) => {
        if (call === this.#calls) this.#position = Number(parseLsn(rows[0].position) - 1n);
      },
      (error: unknown) => this.#log.warn({ err: error }, 'could not read the WAL position of a schema change'),
    );
  }

  mayFollow(position: number): boolean {
    return this.#position >= position;
  }
}

export const STALE_SNAPSHOT = new PgError('40001', 'could not serialize access due to a concurrent schema change', {
  detail: 'A subtransaction was rolled back during COMMIT, so PostgreSQL may have decoded rows with an old definition.',
  hint: 'The transaction might succeed if retried.',
});
