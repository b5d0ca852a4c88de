import { foreignKeyViolation, functionsMaySkipChecks, type ForeignKeyCheck } from './foreign-key-checks.ts';
import type { RowCheck } from '../pipeline.ts';
import type { RolePipeline } from '../roles/role-pipeline.ts';
import type { ReplayRole } from '../roles/role.ts';

type FlowControl = Pick<RolePipeline, 'full' | 'room'>;

/** Finds and locks the parent rows for the foreign key values that one replayed transaction has written. */
export class ParentLookups {
  readonly #checks: Iterable<ForeignKeyCheck>;
  readonly #role: ReplayRole;
  readonly #pipeline: FlowControl;
  readonly #settle: () => Promise<void>;

  /** `settle` waits for everything sent so far, and throws the first error. */
  constructor(checks: Iterable<ForeignKeyCheck>, role: ReplayRole, pipeline: FlowControl, settle: () => Promise<void>) {
    this.#checks = checks;
    this.#role = role;
    this.#pipeline = pipeline;
    this.#settle = settle;
  }

  /** Sends the lookups without waiting for their answers. */
  async send(onRows: RowCheck): Promise<void> {
    for (const check of await this.#newKeys()) this.#role.findParent(check, onRows);
  }

  /** Returns the keys that have no parent. */
  async missing(): Promise<ForeignKeyCheck[]> {
    const missing: ForeignKeyCheck[] = [];
    for (const check of await this.#newKeys()) {
      this.#role.findParent(check, (rows) => {
        if (rows === 0) missing.push(check);
      });
      if (this.#pipeline.full) await this.#pipeline.room();
    }
    await this.#settle();
    return missing;
  }

  /**
   * Throws a foreign key violation if a child row still references one of the `missing` parents. There may be no such
   * row, because the transaction may have deleted the child again.
   */
  async refuseOrphans(missing: readonly ForeignKeyCheck[]): Promise<void> {
    if (missing.length === 0 || (await functionsMaySkipChecks(this.#role.catalog))) return;
    for (const check of missing) {
      const left: ForeignKeyCheck[] = [];
      this.#role.findChild(check, (rows) => {
        if (rows > 0) left.push(check);
      });
      await this.#settle();
      if (left.length > 0) throw foreignKeyViolation(check);
    }
  }

  /**
   * Returns only the checks whose foreign key value was inserted or changed. For an UPDATE, a query may still be
   * determining whether the value changed, so this first waits for such queries.
   */
  async #newKeys(): Promise<ForeignKeyCheck[]> {
    const checks = [...this.#checks];
    if (checks.some(({ isNew }) => !isNew)) await this.#settle();
    return checks.filter(({ isNew }) => isNew);
  }
}
