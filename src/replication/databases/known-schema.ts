import { loadLockSchema } from '../../catalog/lock-schema.ts';
import { loadSideEffects } from '../../catalog/side-effects.ts';
import { CatalogQueryCache } from '../../catalog/query-cache.ts';
import { loadSafety } from '../../catalog/safety.ts';
import type { Gid, Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { SafetyNames } from '../../sql/names.ts';
import type { LockSchema } from '../../sql/scopes/schema.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

export interface KnownSchemaOptions {
  readonly control: ControlClient;
  /** Returns a position that the WAL has already reached, so that every future write has a higher LSN. */
  readonly received: () => Lsn;
  /** Called before and after a schema change commits. `isChanging` is true while any such commit is in progress. */
  readonly changed: (isChanging: boolean) => void;
  /**
   * Called when `safety`, the cached catalog facts for classifying statements, has been replaced. A schema change
   * causes several calls, the first before its COMMIT PREPARED.
   */
  readonly safetyChanged?: (() => void) | undefined;
  /** Called when a transaction that may have changed roles has committed. Roles are shared by all databases. */
  readonly rolesChanged: () => void;
  readonly isClosed: () => boolean;
  readonly log: Logger;
}

/**
 * The milliseconds for which the schema must be unchanged before side-effect analysis runs. The delay avoids repeating
 * the analysis after each statement of a migration.
 */
const ANALYSIS_DELAY = 500;

/** Caches information about one database's schema, and tracks the transactions whose commit invalidates it. */
export class KnownSchema {
  readonly #options: KnownSchemaOptions;
  readonly #answers: CatalogQueryCache;
  /** The transactions that change the schema and are not yet committed locally. */
  readonly #ddl = new Set<Gid>();
  readonly #committingDdl = new Set<Gid>();
  readonly #roleChanges = new Set<Gid>();
  /** The number of committed schema changes. */
  #changes = 0;
  #reloading: Promise<void> | undefined;
  #safety!: SafetyNames;
  #lockSchema: Promise<LockSchema> | undefined;
  #analysisTimer: NodeJS.Timeout | undefined;

  constructor(options: KnownSchemaOptions) {
    this.#options = options;
    this.#answers = new CatalogQueryCache(options.control);
  }

  /** Loads the initial state. Must be called once, before anything is committed. */
  async read(): Promise<void> {
    this.#setSafety(await loadSafety(this.#options.control, this.#answers));
  }

  get safety(): SafetyNames {
    return this.#safety;
  }

  /**
   * Loads the schema information needed to predict a statement's locks. It is loaded on demand, to avoid a reload after
   * every schema change.
   */
  lockSchema(): Promise<LockSchema> {
    // Concurrent callers share one query. The result is not cached here, because the core and each worker cache it.
    return (this.#lockSchema ??= loadLockSchema(this.#options.control).finally(() => (this.#lockSchema = undefined)));
  }

  /** Registers a transaction that may change the schema. */
  add(gid: Gid): void {
    this.#ddl.add(gid);
  }

  addRoleChange(gid: Gid): void {
    this.#roleChanges.add(gid);
  }

  /**
   * Invalidates the sessions' cached results of `lockSchema` after a role change. Sessions discard that cache when
   * `safety` becomes a different object, so this method replaces `safety` with a copy.
   */
  forgetRoles(): void {
    this.#lockSchema = undefined;
    this.#setSafety({ ...this.#safety });
  }

  /** Unregisters a transaction that will not be committed. */
  forget(gid: Gid): void {
    this.#ddl.delete(gid);
    this.#roleChanges.delete(gid);
  }

  /**
   * Called just before COMMIT PREPARED is sent. Marks the cached schema as stale if the transaction changes the schema.
   * This cannot wait until after the commit: the sessions and replays that the transaction blocks resume at once, and
   * would use the stale cache.
   */
  committing(gid: Gid): void {
    if (!this.#ddl.has(gid)) return;
    this.#committingDdl.add(gid);
    this.#setSafety({ changingSince: this.#options.received(), ...this.#safety });
    this.#options.changed(true);
  }

  /**
   * Called when the transaction and all earlier ones are committed locally. Reloads the cache if the transaction
   * changed the schema.
   */
  async committed(gid: Gid): Promise<void> {
    if (this.#roleChanges.delete(gid)) this.#options.rolesChanged();
    if (!this.#ddl.delete(gid)) return;
    this.#committingDdl.delete(gid);
    await this.changed();
  }

  /** Reloads the cache after a transaction or a job has changed the schema. */
  async changed(): Promise<void> {
    this.#options.changed(this.#committingDdl.size > 0);
    this.#changes += 1;
    this.#lockSchema = undefined;
    this.#reloading ??= this.#reload().finally(() => {
      this.#reloading = undefined;
    });
    await this.#reloading;
  }

  #setSafety(safety: SafetyNames): void {
    this.#safety = safety;
    this.#options.safetyChanged?.();
    clearTimeout(this.#analysisTimer);
    if (safety.changingSince === undefined && !('sideEffects' in safety))
      this.#analysisTimer = setTimeout(() => void this.#addSideEffects(safety), ANALYSIS_DELAY).unref();
  }

  /** Runs the side-effect analysis and caches it. A failure is only logged: commits then cannot use the fast path. */
  async #addSideEffects(safety: SafetyNames): Promise<void> {
    const { control, isClosed, log } = this.#options;
    if (isClosed()) return;
    try {
      const sideEffects = await loadSideEffects(control);
      if (this.#safety === safety) this.#setSafety({ ...safety, sideEffects });
    } catch (error) {
      if (!isClosed())
        log.warn({ err: error }, 'could not analyze the side effects of tables and functions, so commits take longer');
    }
  }

  /**
   * Reloads the cached catalog facts, and repeats that if the schema has changed meanwhile. One repetition covers all
   * such changes, so a migration of hundreds of statements does not queue up hundreds of reloads.
   */
  async #reload(): Promise<void> {
    const { control, isClosed } = this.#options;
    let seen: number;
    do {
      seen = this.#changes;
      const found = await loadSafety(control, this.#answers);
      const isSettled = seen === this.#changes && this.#committingDdl.size === 0;
      this.#setSafety(isSettled ? found : { ...found, changingSince: this.#safety.changingSince });
    } while (seen !== this.#changes && !isClosed());
  }
}
