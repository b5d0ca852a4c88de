import { foreignKeyViolation, functionsMaySkipChecks, type ForeignKeyCheck } from './foreign-key-checks.ts';
import type { RowCheck } from './pipeline.ts';
import type { RolePipeline } from './role-pipeline.ts';
import type { ReplayRole } from './role.ts';

type FlowControl = Pick<RolePipeline, 'full' | 'room'>;

/** Finds and locks the referenced rows of the keys that foreign-key-checks.ts has collected for one transaction. */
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

  /** Throws if a row still has one of these keys. A row that the same transaction removed again needs no parent. */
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

  /** Returns the keys that rows were inserted with or changed to. Waits for the results of probes if necessary. */
  async #newKeys(): Promise<ForeignKeyCheck[]> {
    const checks = [...this.#checks];
    if (checks.some(({ isNew }) => !isNew)) await this.#settle();
    return checks.filter(({ isNew }) => isNew);
  }
}
