import type { Gid } from '../../runtime/ids.ts';
import type { HeldTransaction, LentOrigin } from '../../ports/commits.ts';

/**
 * Transactions of this node that PostgreSQL does not prepare: their sessions hold them open until they are told to
 * commit or to roll back (docs/internals/unprepared.md).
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

  /** With their databases. */
  get all(): readonly (readonly [Gid, string])[] {
    return [...this.#held].map(([gid, { database }]) => [gid, database]);
  }

  /** Whatever comes of it, nothing is left that could be told to do it again. */
  async commit(gid: Gid, transaction: HeldTransaction, origin: LentOrigin): Promise<void> {
    try {
      await transaction.commit(origin);
    } finally {
      this.#held.delete(gid);
    }
  }

  /** False where no session holds it. */
  async rollBack(gid: Gid): Promise<boolean> {
    const transaction = this.get(gid);
    if (transaction === undefined) return false;
    await transaction.rollBack();
    this.#held.delete(gid);
    return true;
  }
}
