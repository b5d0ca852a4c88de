import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { Gid, NodeId } from '../../../runtime/ids.ts';
import type { LongView } from './long-transactions.ts';
import type { LeaseNodeSettings } from './settings.ts';

interface MigrationsView extends Pick<LongView, 'peers' | 'emit'> {
  /** True if the transaction neither holds the lease nor waits for it. */
  readonly isAway: (gid: Gid) => boolean;
}

/**
 * The databases in which a migration is about to take ACCESS EXCLUSIVE locks (docs/internals/migrations.md). Blocks
 * take the lease before they read there, so that none has read a table on another node when the migration gets it.
 */
export class PendingMigrations {
  readonly #settings: LeaseNodeSettings;
  readonly #view: MigrationsView;
  /** With the time at which each last held the lease or waited for it. */
  readonly #own = new Map<Gid, { readonly database: string; activeAt: number }>();
  readonly #others = new Map<NodeId, { readonly databases: readonly string[]; readonly heardAt: number }>();
  #reportedAt = -Infinity;
  #databases: readonly string[] = [];

  constructor(settings: LeaseNodeSettings, view: MigrationsView) {
    this.#settings = settings;
    this.#view = view;
  }

  /** The same array until something changes. */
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
    else this.#others.set(from, { databases, heardAt: now });
    this.#collect();
  }

  /** A report may be lost, and its sender may die. So it counts only while the sender repeats it. */
  tick(now: number): void {
    const { lease, resendAfter } = this.#settings;
    for (const [gid, migration] of this.#own) {
      if (!this.#view.isAway(gid)) migration.activeAt = now;
      else if (now - migration.activeAt > LEASE_TIMES.migrationStaysPending(lease)) this.end(gid, now);
    }
    if (this.#own.size > 0 && now - this.#reportedAt >= resendAfter) this.#report(now);
    for (const [node, { heardAt }] of this.#others)
      if (now - heardAt > LEASE_TIMES.migrationExpiry(this.#settings)) this.onReport(node, [], now);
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
