import type { Gid } from '../../runtime/ids.ts';
import type { HeldTransaction, LentOrigin } from '../../ports/commits.ts';

/**
 * This node's transactions that PostgreSQL cannot prepare. Each stays open in its client's session until its outcome is
 * decided (docs/internals/unprepared.md).
 */
export class HeldTransactions {
  readonly #held = new Map<Gid, { readonly database: string; readonly transaction: HeldTransaction }>();

  hold(gid: Gid, database: string, transaction: HeldTransaction): void {
    this.#held.set(gid, { database, transaction });
  }

  letGo(gid: Gid): void {
    this.#held.delete(gid);
  }

  get(gid: Gid): HeldTransaction | undefined {
    return this.#held.get(gid)?.transaction;
  }

  databaseOf(gid: Gid): string | undefined {
    return this.#held.get(gid)?.database;
  }

  /** The gid and the database of each unprepared transaction. */
  get all(): readonly (readonly [Gid, string])[] {
    return [...this.#held].map(([gid, { database }]) => [gid, database]);
  }

  /** Commits the transaction. It is unregistered even after a failure, because its COMMIT cannot be retried. */
  async commit(gid: Gid, transaction: HeldTransaction, origin: LentOrigin): Promise<void> {
    try {
      await transaction.commit(origin);
    } finally {
      this.#held.delete(gid);
    }
  }

  /** Rolls back the transaction. Returns false if `gid` is not a registered unprepared transaction. */
  async rollBack(gid: Gid): Promise<boolean> {
    const transaction = this.get(gid);
    if (transaction === undefined) return false;
    await transaction.rollBack();
    this.#held.delete(gid);
    return true;
  }
}
