import type { PgError } from '../../../runtime/errors.ts';
import { accessChecks, type TableLock } from './access-checks.ts';
import type { RowCheck, StatementPipeline } from '../pipeline.ts';
import { numbersOf, RoleBatch, type RoleChoice, type TableSink } from './role-batch.ts';
import type { Statement } from '../rows/statements.ts';
import { needsOwner, type TableAccess } from './table-access.ts';

/** The search path and roles of the client that wrote a row. Functions that the table calls may depend on them. */
export interface Writer {
  readonly path: string;
  readonly role: string | null;
  readonly sessionRole: string | null;
  /**
   * The privileges that the client's role needs on a table owned by a superuser, as an array literal. A statement on
   * such a table runs as the client's role only if the role has them, and never if this is null.
   */
  readonly privileges: string | null;
}

/** A batch is sent when its statements reach this many bytes. */
const BATCH_SIZE = 128 * 1024;

/**
 * Chooses the role under which each statement of a replay runs. All statements on users' tables pass through this
 * class, and their order is preserved.
 *
 * - If the table can call no user-defined code, the proxy's role runs the statement.
 * - Otherwise the table's owner runs it, in a security-restricted operation (catalog/sql/replay/replay-as.sql).
 * - If the owner is a superuser, the client's role may run it instead.
 */
export class RolePipeline {
  readonly #pipeline: StatementPipeline;
  readonly #asProxy: TableSink;
  /** The tables that are locked and whose cached TableAccess is verified. Cleared whenever user code may have run. */
  readonly #checked = new Map<TableAccess, TableLock>();
  #batch: RoleBatch | undefined;

  constructor(pipeline: StatementPipeline) {
    this.#pipeline = pipeline;
    this.#asProxy = {
      prepared: (statement, check) => pipeline.prepared(statement, check),
      once: (sql, parameters, check) => pipeline.once(sql, parameters, check),
      ask: (statement, onAnswer) => pipeline.value(statement, (text) => onAnswer(numbersOf(text))),
      copy: (table, data) => pipeline.copy(table.copySql, data),
    };
  }

  /** Resets the state for a new transaction. */
  begin(): void {
    this.#checked.clear();
  }

  /**
   * Locks a table, verifies that `access` is still current, and returns a sink that runs statements on the table under
   * the appropriate role.
   */
  forTable(access: TableAccess, lock: TableLock, writer?: Writer): TableSink {
    const usesWriter = access.hasCode && writer !== undefined;
    if (usesWriter || needsOwner(access)) return this.forOwner(access, lock, writer);
    this.#sendBatch();
    this.#check(access, lock);
    return this.#asProxy;
  }

  /**
   * Returns a sink whose statements always run as the table's owner. `forTable` uses the owner only where a statement
   * could run user-defined code.
   */
  forOwner(access: TableAccess, lock: TableLock, writer?: Writer): TableSink {
    const choice = choose(access, writer);
    const open = this.#batch;
    if (open !== undefined && (open.length >= BATCH_SIZE || open.choice.some((text, at) => text !== choice[at])))
      this.#sendBatch();
    this.#check(access, lock);
    const batch = (this.#batch ??= new RoleBatch(this.#pipeline, choice));
    batch.use(access);
    return batch;
  }

  #check(access: TableAccess, lock: TableLock): void {
    const held = this.#checked.get(access);
    if (held === lock || held === 'ROW EXCLUSIVE') return;
    this.#checked.set(access, lock);
    for (const statement of accessChecks(access)[lock]) this.#pipeline.prepared(statement);
  }

  #sendBatch(): void {
    if (this.#batch === undefined) return;
    this.#batch.send();
    this.#batch = undefined;
    // User-defined code in the batch may have altered tables, so each table's cached TableAccess must be verified
    // again.
    this.#checked.clear();
  }

  /** Adds one of the proxy's own statements. */
  prepared(statement: Statement, check?: RowCheck): void {
    this.#sendBatch();
    this.#pipeline.prepared(statement, check);
  }

  /**
   * Adds one of the proxy's own statements, without caching it as a prepared statement. The statement may be DDL, so
   * each table's cached TableAccess must be verified again afterwards.
   */
  once(sql: string, parameters?: readonly (Buffer | null)[], check?: RowCheck): void {
    this.#sendBatch();
    this.#pipeline.once(sql, parameters, check);
    this.#checked.clear();
  }

  get error(): PgError | undefined {
    return this.#pipeline.error;
  }

  get full(): boolean {
    return this.#pipeline.full;
  }

  room(): Promise<void> {
    return this.#pipeline.room();
  }

  settle(): Promise<PgError | undefined> {
    this.#sendBatch();
    return this.#pipeline.settle();
  }

  forget(): void {
    this.#sendBatch();
    this.#pipeline.forget();
  }
}

function choose({ name, owner, isOfSuperuser }: TableAccess, writer: Writer | undefined): RoleChoice {
  if (writer === undefined) return [owner, null, null, null, null, null];
  const { path, role, sessionRole, privileges } = writer;
  if (!isOfSuperuser || privileges === null || role === null) return [owner, path, role, null, null, null];
  return [owner, path, role, sessionRole ?? role, name, privileges];
}
