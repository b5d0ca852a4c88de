import type { Gid } from '../../runtime/ids.ts';
import type { UnpreparedTransaction, LentOrigin } from '../../ports/commits.ts';

/**
 * This node's transactions that PostgreSQL cannot prepare. Each stays open in its client's session until its outcome is
 * decided (docs/internals/unprepared.md).
 */
export class UnpreparedTransactions {
  readonly #transactions = new Map<Gid, { readonly database: string; readonly transaction: UnpreparedTransaction }>();

  register(gid: Gid, database: string, transaction: UnpreparedTransaction): void {
    this.#transactions.set(gid, { database, transaction });
  }

  unregister(gid: Gid): void {
    this.#transactions.delete(gid);
  }

  get(gid: Gid): UnpreparedTransaction | undefined {
    return this.#transactions.get(gid)?.transaction;
  }

  databaseOf(gid: Gid): string | undefined {
    return this.#transactions.get(gid)?.database;
  }

  /** The gid and the database of each unprepared transaction. */
  get all(): readonly (readonly [Gid, string])[] {
    return [...this.#transactions].map(([gid, { database }]) => [gid, database]);
  }

  /** Commits the transaction. It is unregistered even after a failure, because its COMMIT cannot be retried. */
  async commit(gid: Gid, transaction: UnpreparedTransaction, origin: LentOrigin): Promise<void> {
    try {
      await transaction.commit(origin);
    } finally {
      this.#transactions.delete(gid);
    }
  }

  /** Rolls back the transaction. Returns false if `gid` is not a registered unprepared transaction. */
  async rollBack(gid: Gid): Promise<boolean> {
    const transaction = this.get(gid);
    if (transaction === undefined) return false;
    await transaction.rollBack();
    this.#transactions.delete(gid);
    return true;
  }
}
