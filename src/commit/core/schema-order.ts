import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { clientsOf, type OwnTransaction } from './own-transaction.ts';
import * as reports from './reports.ts';
import type { ErrorReport } from './types.ts';

/** What the decoder or a replay has found in a transaction. */
export type SchemaUse =
  | 'statement'
  /** A schema statement inside a function, whose time the session does not know. */
  | 'nested statement'
  /** A schema statement that may rename, move or drop an object. */
  | 'rename'
  /** A row with a value that is sent as the name of an object, such as a regclass. */
  | 'stored name';

export interface SchemaUseEvent {
  readonly type: 'schema-use';
  readonly gid: Gid;
  readonly database: string;
  readonly use: SchemaUse;
}

export interface SchemaOrderView {
  readonly dataNodes: () => number;
  /** Whether this node's coordinator has the transaction. */
  readonly isOwn: (gid: Gid) => boolean;
  /** Whether the log may still commit the transaction without a further statement of its client. */
  readonly isCommitting: (gid: Gid) => boolean;
}

interface Pending {
  readonly database: string;
  readonly uses: Set<SchemaUse>;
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
  /** The transactions of all nodes that use the schema, and whose commit is in progress on this node. */
  readonly #pending = new Map<Gid, Pending>();
  /** For each use and database, the last such transaction that this node has committed, and the time of that. */
  readonly #last = new Map<string, { readonly index: LogIndex; readonly at: number }>();

  constructor(view: SchemaOrderView) {
    this.#view = view;
  }

  add({ gid, database, use }: SchemaUseEvent): void {
    this.#forgetAborted();
    const pending = this.#pending.get(gid) ?? { database, uses: new Set() };
    this.#pending.set(gid, pending);
    pending.uses.add(use);
    if (use !== 'stored name') pending.uses.add('statement');
  }

  /** Counts the transactions that were found prepared as schema changes, because their contents are unknown. */
  recovered(prepared: ReadonlyMap<Gid, string>): void {
    for (const [gid, database] of prepared)
      if (!this.#pending.has(gid) && !this.#view.isOwn(gid))
        this.#pending.set(gid, { database, uses: new Set(['statement', 'rename']) });
  }

  decided(gid: Gid, index: LogIndex): void {
    const change = this.#pending.get(gid);
    if (change !== undefined) change.index = index;
  }

  /** Records that this node has committed the log up to `upTo`. */
  committed(upTo: LogIndex, now: number): void {
    for (const [gid, { database, uses, index }] of this.#pending) {
      if (index === undefined || index > upTo) continue;
      this.#pending.delete(gid);
      for (const key of [...uses].map((use) => `${use} ${database}`))
        if (index > (this.#last.get(key)?.index ?? 0)) this.#last.set(key, { index, at: now });
    }
  }

  /** Returns the reason, if any, why a transaction or group that has all members' votes must not be proposed. */
  refusal(unit: OwnTransaction): ErrorReport | undefined {
    for (const t of clientsOf(unit)) {
      const uses = this.#pending.get(t.gid)?.uses;
      if (uses === undefined || t.times === undefined) continue;
      const { startedAt, schemaChangedAt = startedAt } = t.times;
      // A vote proves only that some object has the name.
      if (uses.has('stored name') && this.#hasChange(t, 0, startedAt, 'rename')) return reports.concurrentRename();
      if (unit.votes.size + 1 >= this.#view.dataNodes()) continue;
      const since = uses.has('nested statement') || uses.has('stored name') ? startedAt : schemaChangedAt;
      // A peer replays the transaction after the entries up to `dependsOn`.
      if (unit.votes.size > 0 ? this.#hasChange(t, t.dependsOn, -Infinity) : this.#hasChange(t, 0, since))
        return reports.uncheckedSchemaChange();
    }
    return undefined;
  }

  /** Returns the client's error for a failed replay. If a concurrent schema change can explain it, that is 40001. */
  explain(t: OwnTransaction, error: ErrorReport): ErrorReport {
    if (t.times === undefined || !DEPENDS_ON_SCHEMA.test(error.sqlstate)) return error;
    return this.#hasChange(t, 0, t.times.startedAt) ? reports.concurrentSchemaChange(error) : error;
  }

  /** Whether another schema change may follow the entry `after` in the log, and was not committed here at `since`. */
  #hasChange({ gid, database }: OwnTransaction, after: number, since: number, use: SchemaUse = 'statement'): boolean {
    this.#forgetAborted();
    const last = this.#last.get(`${use} ${database}`);
    if (last !== undefined && last.index > after && last.at > since) return true;
    return [...this.#pending].some(
      ([other, change]) =>
        other !== gid && change.database === database && change.uses.has(use) && (change.index ?? Infinity) > after,
    );
  }

  #forgetAborted(): void {
    for (const [gid, { index }] of this.#pending)
      if (index === undefined && !this.#view.isCommitting(gid)) this.#pending.delete(gid);
  }
}
