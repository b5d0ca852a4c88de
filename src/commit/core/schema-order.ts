import type { Gid, LogIndex } from '../../runtime/ids.ts';
import type { OwnTransaction } from './own-transaction.ts';
import * as reports from './reports.ts';
import type { ErrorReport } from './types.ts';

/** The decoder or a replay has found a schema statement in a transaction. */
export interface SchemaChangeEvent {
  readonly type: 'schema-change';
  readonly gid: Gid;
  readonly database: string;
  /** Whether the statement ran inside a function, so that the session does not know its time. */
  readonly isNested: boolean;
}

export interface SchemaOrderView {
  readonly dataNodes: () => number;
  /** Whether this node's coordinator has the transaction. */
  readonly isOwn: (gid: Gid) => boolean;
  /** Whether the log may still commit the transaction without a further statement of its client. */
  readonly isCommitting: (gid: Gid) => boolean;
}

interface SchemaChange {
  readonly database: string;
  isNested: boolean;
  /** The index of the COMMIT entry, once there is one. */
  index?: LogIndex;
}

/** The errors of a replay that can result from a missing, renamed or altered object. */
const DEPENDS_ON_SCHEMA = /^(0[LP]|22|2B|3F|42|55000|XX00[01])/;

/**
 * Keeps a schema change out of the log if an absent node might be unable to repeat it (docs/internals/migrations.md).
 *
 * That node will replay the transaction after all earlier entries. The result is known only if some server has run the
 * statements after all schema changes among those entries: either the origin itself, or a peer that has voted.
 */
export class SchemaOrder {
  readonly #view: SchemaOrderView;
  /** The schema changes of all nodes whose commit is in progress on this node. */
  readonly #pending = new Map<Gid, SchemaChange>();
  /** The last schema change of each database that this node has committed, and the time of that commit. */
  readonly #last = new Map<string, { readonly index: LogIndex; readonly at: number }>();

  constructor(view: SchemaOrderView) {
    this.#view = view;
  }

  add({ gid, database, isNested }: SchemaChangeEvent): void {
    this.#forgetAborted();
    const known = this.#pending.get(gid);
    if (known === undefined) this.#pending.set(gid, { database, isNested });
    else known.isNested ||= isNested;
  }

  /** Counts the transactions that were found prepared as schema changes, because their contents are unknown. */
  recovered(prepared: ReadonlyMap<Gid, string>): void {
    for (const [gid, database] of prepared)
      if (!this.#pending.has(gid) && !this.#view.isOwn(gid)) this.#pending.set(gid, { database, isNested: false });
  }

  decided(gid: Gid, index: LogIndex): void {
    const change = this.#pending.get(gid);
    if (change !== undefined) change.index = index;
  }

  /** Records that this node has committed the log up to `upTo`. */
  committed(upTo: LogIndex, now: number): void {
    for (const [gid, { database, index }] of this.#pending) {
      if (index === undefined || index > upTo) continue;
      this.#pending.delete(gid);
      if (index > (this.#last.get(database)?.index ?? 0)) this.#last.set(database, { index, at: now });
    }
  }

  /** Returns the reason, if any, why a transaction that has the votes of all members must not be proposed. */
  refusal(t: OwnTransaction): ErrorReport | undefined {
    const own = this.#pending.get(t.gid);
    if (own === undefined || t.times === undefined || t.votes.size + 1 >= this.#view.dataNodes()) return undefined;
    const { startedAt, schemaChangedAt = startedAt } = t.times;
    // A peer replays the transaction after the entries up to `dependsOn`.
    const isUnchecked =
      t.votes.size > 0
        ? this.#hasChange(t, t.dependsOn, -Infinity)
        : this.#hasChange(t, 0, own.isNested ? startedAt : schemaChangedAt);
    return isUnchecked ? reports.uncheckedSchemaChange() : undefined;
  }

  /** Returns the client's error for a failed replay. If a concurrent schema change can explain it, that is 40001. */
  explain(t: OwnTransaction, error: ErrorReport): ErrorReport {
    if (t.times === undefined || !DEPENDS_ON_SCHEMA.test(error.sqlstate)) return error;
    return this.#hasChange(t, 0, t.times.startedAt) ? reports.concurrentSchemaChange(error) : error;
  }

  /** Whether another schema change may follow the entry `after` in the log, and was not committed here at `since`. */
  #hasChange({ gid, database }: OwnTransaction, after: number, since: number): boolean {
    this.#forgetAborted();
    const last = this.#last.get(database);
    if (last !== undefined && last.index > after && last.at > since) return true;
    return [...this.#pending].some(
      ([other, change]) => other !== gid && change.database === database && (change.index ?? Infinity) > after,
    );
  }

  #forgetAborted(): void {
    for (const [gid, { index }] of this.#pending)
      if (index === undefined && !this.#view.isCommitting(gid)) this.#pending.delete(gid);
  }
}
