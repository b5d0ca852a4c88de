import type { StatementFacts } from '../../../sql/schema/statement-facts.ts';
import { NewTables } from './new-tables.ts';

const EXPLAIN = /^explain\b/i;
const REFRESH = /^refresh\b/i;

/** The schema statements of one transaction (ddl.ts). */
export class SchemaChanges {
  /** The announced statement that is in progress, and the count of changed rows of roles before it. */
  running: { readonly statement: string; readonly facts: StatementFacts; readonly roleRows: string | null } | undefined;
  /** True if a wait for another schema change has reached its limit. Later statements then do not wait. */
  hasStoppedWaiting = false;
  #changedAt: number | undefined;
  #count = 0;
  #skipped = 0;
  #newTables: NewTables | undefined;
  #changesDefinitions = false;
  #renames = false;
  #isLastExplained = false;
  #passwordRole: string | null | undefined;
  #sharedRows: string | undefined;

  get any(): boolean {
    return this.#count > 0;
  }

  /** The time at which the first statement began. */
  get changedAt(): number | undefined {
    return this.#changedAt;
  }

  /** True after any schema statement other than REFRESH MATERIALIZED VIEW, which only replaces rows. */
  get changesDefinitions(): boolean {
    return this.#changesDefinitions;
  }

  /**
   * True if a statement has renamed a schema, a role or an enum label. Unlike the rename of a table, this does not wait
   * for concurrent writers to finish.
   */
  get renames(): boolean {
    return this.#renames;
  }

  /** True if the last statement is EXPLAIN ANALYZE, which fires no event trigger for the table that it creates. */
  get isLastExplained(): boolean {
    return this.#isLastExplained;
  }

  /**
   * The role whose password the last statement sets. Null if it may be any role, as with an extension's script, and
   * undefined if there is none.
   */
  get passwordRole(): string | null | undefined {
    return this.#passwordRole;
  }

  /**
   * How many row changes in shared catalogs, such as pg_authid, have already been sent to the other nodes. If
   * multimaster.shared_rows() returns a higher count, there is more to send.
   */
  get sharedRows(): string | undefined {
    return this.#sharedRows;
  }

  /** Records a schema statement that is about to run. Returns its number in the transaction, counted from 1. */
  add(statement: string, facts: StatementFacts, passwordRole?: string | null): number {
    this.#passwordRole = facts.mayRunScript ? null : passwordRole;
    this.#changesDefinitions ||= !REFRESH.test(statement);
    this.#renames ||= facts.renamesWithoutLock;
    this.#isLastExplained = EXPLAIN.test(statement);
    this.#changedAt ??= performance.now();
    return ++this.#count;
  }

  /** The number of statements that PostgreSQL has skipped because of IF EXISTS or IF NOT EXISTS. */
  get skipped(): number {
    return this.#skipped;
  }

  wasSkipped(): void {
    this.#skipped += 1;
  }

  get newTables(): NewTables {
    return (this.#newTables ??= new NewTables());
  }

  /** Whether the transaction has created tables, and it is known what a write to them does. */
  get hasKnownTables(): boolean {
    return this.#newTables?.areKnown === true;
  }

  pathMayChange(): void {
    this.#newTables?.pathMayChange();
  }

  sharedObjectsSent(sharedRows: string | undefined): void {
    this.#sharedRows = sharedRows;
  }
}
