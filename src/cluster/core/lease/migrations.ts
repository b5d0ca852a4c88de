import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { Gid, NodeId } from '../../../runtime/ids.ts';
import type { LongView } from './long-transactions.ts';
import type { LeaseNodeSettings } from './settings.ts';

interface MigrationsView extends Pick<LongView, 'peers' | 'emit'> {
  /** True if the transaction neither holds the lease nor waits for it. */
  readonly isInactive: (gid: Gid) => boolean;
}

/**
 * Tracks the databases in which a migration is about to take ACCESS EXCLUSIVE locks (docs/internals/migrations.md). In
 * these databases, an explicit transaction needs the lease even to read. It therefore cannot begin to read a table on
 * another node while the migration has the lease.
 */
export class PendingMigrations {
  readonly #settings: LeaseNodeSettings;
  readonly #view: MigrationsView;
  /** This node's pending migrations. `activeAt` is the last time at which a migration held or awaited the lease. */
  readonly #own = new Map<Gid, { readonly database: string; activeAt: number }>();
  readonly #others = new Map<NodeId, { readonly databases: readonly string[]; readonly receivedAt: number }>();
  #reportedAt = -Infinity;
  #databases: readonly string[] = [];

  constructor(settings: LeaseNodeSettings, view: MigrationsView) {
    this.#settings = settings;
    this.#view = view;
  }

  /**
   * The databases with a pending migration on any node. A change replaces the array, so callers can compare by
   * identity.
   */
  get databases(): readonly string[] {
    return this.#databases;
  }

  begin(gid: Gid, database: string, now: number): void {
    this.#own.set(gid, { database, activeAt: now });
    this.#report(now);
  }

  end(gid: Gid, now: number): void {
    if (this.#own.delete(gid)) this.#report(now);
  }

  onReport(from: NodeId, databases: readonly string[], now: number): void {
    if (databases.length === 0) this.#others.delete(from);
    else this.#others.set(from, { databases, receivedAt: now });
    this.#collect();
  }

  /**
   * Resends the list of this node's pending migrations, and applies the timeouts. A peer's migration expires unless the
   * peer keeps listing it. Otherwise it would stay forever if the peer crashed, or if the message that ends it was
   * lost.
   */
  tick(now: number): void {
    const { lease, resendAfter } = this.#settings;
    for (const [gid, migration] of this.#own) {
      if (!this.#view.isInactive(gid)) migration.activeAt = now;
      else if (now - migration.activeAt > LEASE_TIMES.migrationStaysPending(lease)) this.end(gid, now);
    }
    if (this.#own.size > 0 && now - this.#reportedAt >= resendAfter) this.#report(now);
    for (const [node, { receivedAt }] of this.#others)
      if (now - receivedAt > LEASE_TIMES.migrationExpiry(this.#settings)) this.onReport(node, [], now);
  }

  get #ownDatabases(): string[] {
    return [...new Set([...this.#own.values()].map(({ database }) => database))];
  }

  #report(now: number): void {
    this.#reportedAt = now;
    const message = { t: 'migrations', databases: this.#ownDatabases } as const;
    for (const to of this.#view.peers()) this.#view.emit({ type: 'send', to, message });
    this.#collect();
  }

  #collect(): void {
    this.#databases = [...this.#ownDatabases, ...[...this.#others.values()].flatMap(({ databases }) => databases)];
  }
}
