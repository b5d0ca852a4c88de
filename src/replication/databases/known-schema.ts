import pLimit from 'p-limit';
import type { SchemaModel } from '../../catalog/model/schema-model.ts';
import type { Gid, Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { SafetyNames } from '../../sql/names.ts';
import type { LockSchemaChanges, SchemaCursor } from '../../sql/scopes/schema.ts';

export interface KnownSchemaOptions {
  readonly model: Pick<SchemaModel, keyof SchemaModel>;
  /** Returns the relations that a transaction has locked, or undefined if it is not prepared. */
  readonly lockedRelations: (gid: Gid) => Promise<readonly number[] | undefined>;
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
 * The milliseconds for which the schema must be unchanged before all of it is compared with the catalogs, and
 * side-effect analysis runs. The delay avoids repeating that after each statement of a migration, and grows with the
 * cost of the comparison.
 */
const analysisDelay = (relations: number): number => Math.max(500, relations / 4);

/** The milliseconds after which `lockSchema` checks for roles that were changed from an uncoordinated database. */
const MAX_ROLES_AGE = 5000;

/**
 * Changes form a series if they are less than so many milliseconds apart. A node sees only the commit of a change,
 * which is a small part of its time, so the duration of the commit stands for the speed of the machine.
 */
const seriesGap = (commitDuration: number): number => Math.min(Math.max(250, 8 * commitDuration), 2000);
/** A refresh waits for the end of its series, unless a session has asked for the model within so many milliseconds. */
const RECENT_USE = 5000;
/** The most changes that wait, which limits the work for a session that asks. */
const MAX_DEFERRED = 50;

/** The OIDs of the relations that may have changed, or undefined if they are unknown. Never rejects. */
type Candidates = Promise<readonly number[] | undefined>;

const UNKNOWN: Candidates = Promise.resolve(undefined);

/**
 * Keeps the model of one database's schema current (docs/internals/schema-model.md), and tracks the transactions whose
 * commit changes it.
 */
export class KnownSchema {
  readonly #options: KnownSchemaOptions;
  /** The transactions that change the schema and are not yet committed locally. */
  readonly #ddl = new Map<Gid, { readonly candidates: Candidates; readonly addedAt: number }>();
  readonly #committingDdl = new Set<Gid>();
  readonly #roleChanges = new Set<Gid>();
  /** The committed changes that no refresh of the model has begun to read. */
  #pending = new Set<Candidates>();
  /** The number of committed schema changes. */
  #changes = 0;
  /** Whether the model has all relations, and not only those that safety depends on. */
  #isComplete = false;
  /** Runs the calls of the model one at a time. An empty call waits for those before it. */
  readonly #queue = pLimit(1);
  /** The refresh that was queued last. */
  #lastRefresh: Promise<void> = Promise.resolve();
  #isRefreshQueued = false;
  #refreshedAt = -Infinity;
  /** The result of the model's last refresh. */
  #found: SafetyNames | undefined;
  #safety!: SafetyNames;
  #analysisTimer: NodeJS.Timeout | undefined;
  #seriesTimer: NodeJS.Timeout | undefined;
  #changedAt = -Infinity;
  /** The gap that ends the current series, or 0 if there is none. */
  #seriesGap = 0;
  #askedAt = -Infinity;

  constructor(options: KnownSchemaOptions) {
    this.#options = options;
  }

  /** Loads the initial state. Must be called once, before anything is committed. */
  async read(): Promise<void> {
    this.#found = await this.#options.model.open();
    this.#setSafety(this.#found);
  }

  get safety(): SafetyNames {
    return this.#safety;
  }

  /**
   * Returns the next page of changes for a copy of the lock schema. Waits until the model has the changes that are
   * committed by now.
   */
  async lockSchema(after: SchemaCursor | undefined): Promise<LockSchemaChanges> {
    this.#askedAt = performance.now();
    if (!this.#isComplete) await this.#queue(() => undefined);
    if (!this.#isComplete) this.#pending.add(UNKNOWN);
    const isStale = this.#pending.size > 0 || performance.now() - this.#refreshedAt > MAX_ROLES_AGE;
    await (isStale ? this.#refresh() : this.#lastRefresh);
    return this.#options.model.lockSchema(after);
  }

  /** Registers a transaction that may change the schema. */
  add(gid: Gid): void {
    this.#ddl.set(gid, { addedAt: performance.now(), ...this.#ddl.get(gid), candidates: UNKNOWN });
  }

  /** Registers a transaction that may change roles, or relations that it does not lock. */
  addRoleChange(gid: Gid): void {
    this.#roleChanges.add(gid);
  }

  /**
   * Called when a transaction is prepared on this server. If it changes the schema, its locks show which relations it
   * can affect. The commit does not wait until they are read.
   */
  prepared(gid: Gid): void {
    const change = this.#ddl.get(gid);
    if (change === undefined || this.#roleChanges.has(gid)) return;
    const locked = this.#options.lockedRelations(gid).catch((error: unknown) => {
      this.#warn(error, 'could not read the locks of a schema change, so all tables are checked for changes');
      return undefined;
    });
    this.#ddl.set(gid, { ...change, candidates: locked });
  }

  /**
   * Makes the sessions update their copies of the lock schema after a role change. They do so when `safety` becomes a
   * different object, so this method replaces `safety` with a copy.
   */
  forgetRoles(): void {
    this.#refreshedAt = -Infinity;
    // `#setSafety` would restart the timer, so role changes in another database could postpone the analysis forever.
    this.#safety = { ...this.#safety };
    this.#options.safetyChanged?.();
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
    this.#markStale();
    this.#options.changed(true);
  }

  /**
   * Called when the transaction and all earlier ones are committed locally. Refreshes the model if the transaction
   * changed the schema.
   */
  async committed(gid: Gid): Promise<void> {
    if (this.#roleChanges.delete(gid)) {
      this.#pending.add(UNKNOWN);
      this.#options.rolesChanged();
    }
    const change = this.#ddl.get(gid);
    if (change === undefined) return;
    this.#ddl.delete(gid);
    this.#committingDdl.delete(gid);
    await this.changed(change.candidates, seriesGap(performance.now() - change.addedAt));
  }

  /**
   * Refreshes the model after a transaction or a job has changed the schema. The change continues a series if the
   * previous one was less than `gap` milliseconds ago.
   */
  async changed(candidates = UNKNOWN, gap = 0): Promise<void> {
    this.#options.changed(this.#committingDdl.size > 0);
    this.#changes += 1;
    this.#pending.add(candidates);
    const now = performance.now();
    this.#seriesGap = now - this.#changedAt < gap ? gap : 0;
    this.#changedAt = now;
    this.#markStale();
    const isUnusedSeries = this.#seriesGap > 0 && now - this.#askedAt > RECENT_USE;
    if (isUnusedSeries && this.#pending.size < MAX_DEFERRED) this.#refreshAfterSeries();
    else await this.#refresh();
  }

  #refreshAfterSeries(): void {
    if (this.#safety.isDeferred !== true) this.#setSafety({ ...this.#safety, isDeferred: true });
    clearTimeout(this.#seriesTimer);
    this.#seriesTimer = setTimeout(() => {
      this.#seriesGap = 0;
      if (this.#options.isClosed()) return;
      this.#refresh().catch((error: unknown) => this.#warn(error, 'could not read the changed schema'));
    }, this.#seriesGap).unref();
  }

  #markStale(): void {
    this.#setSafety({ changingSince: this.#options.received(), ...this.#safety, sideEffects: undefined });
  }

  #setSafety(safety: SafetyNames): void {
    this.#safety = safety;
    this.#options.safetyChanged?.();
    // The timer also runs while the model is stale, so that a failed refresh is repeated.
    if (safety.changingSince === undefined && 'sideEffects' in safety) clearTimeout(this.#analysisTimer);
    else this.#scheduleAnalysis();
  }

  #scheduleAnalysis(): void {
    clearTimeout(this.#analysisTimer);
    const delay = Math.max(analysisDelay(this.#options.model.relationCount), 1.5 * this.#seriesGap);
    this.#analysisTimer = setTimeout(() => void this.#analyze(), delay).unref();
  }

  /**
   * Compares the whole model with the catalogs, and then runs side-effect analysis. The fast path therefore does not
   * rely on the locks of schema changes. Sessions do not wait for the comparison.
   */
  async #analyze(): Promise<void> {
    const { model, isClosed } = this.#options;
    const seen = this.#changes;
    await this.#queue(() => undefined);
    if (isClosed() || !this.#isUnchangedSince(seen)) return;
    try {
      const candidates = this.#isComplete ? Promise.resolve(await model.findChanged()) : UNKNOWN;
      this.#pending.add(candidates);
      await this.#refresh();
      await this.#queue(async () => {
        if (!this.#isUnchangedSince(seen)) return;
        const sideEffects = await model.sideEffects();
        if (this.#isUnchangedSince(seen)) this.#setSafety({ ...this.#safety, sideEffects });
      });
    } catch (error) {
      this.#warn(error, 'could not analyze the side effects of tables and functions, so commits take longer');
      this.#scheduleAnalysis();
    }
  }

  #isUnchangedSince(changes: number): boolean {
    return changes === this.#changes && this.#committingDdl.size === 0;
  }

  /**
   * Queues a refresh, unless one is queued that has not begun. That refresh covers all changes until it begins, so a
   * migration of hundreds of statements does not queue up hundreds of refreshes.
   */
  #refresh(): Promise<void> {
    clearTimeout(this.#seriesTimer);
    this.#seriesTimer = undefined;
    if (!this.#isRefreshQueued) this.#lastRefresh = this.#queue(() => this.#readPending());
    this.#isRefreshQueued = true;
    return this.#lastRefresh;
  }

  async #readPending(): Promise<void> {
    const { model } = this.#options;
    const [pending, seen, before] = [this.#pending, this.#changes, this.#found];
    this.#pending = new Set();
    this.#isRefreshQueued = false;
    this.#refreshedAt = performance.now();
    try {
      const lists = await Promise.all(pending);
      const isUnknown = lists.includes(undefined);
      this.#found = await model.refresh(isUnknown ? await model.findChanged() : lists.flatMap((oids) => oids ?? []));
      this.#isComplete ||= isUnknown;
      if (!this.#isComplete) this.#found = { ...this.#found, sequenceNames: undefined };
    } catch (error) {
      this.#pending.add(UNKNOWN);
      throw error;
    }
    const { changingSince } = this.#safety;
    if (!this.#isUnchangedSince(seen))
      this.#setSafety({ ...this.#found, changingSince, isDeferred: this.#seriesTimer !== undefined });
    else if (changingSince !== undefined || this.#found !== before) this.#setSafety({ ...this.#found });
  }

  #warn(error: unknown, message: string): void {
    if (!this.#options.isClosed()) this.#options.log.warn({ err: error }, message);
  }
}
