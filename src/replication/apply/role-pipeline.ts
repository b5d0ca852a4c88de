import type { PgError } from '../../runtime/errors.ts';
import { accessChecks, type TableLock } from './access-checks.ts';
import type { RowCheck, StatementPipeline } from './pipeline.ts';
import { numbersOf, RoleBatch, type RoleChoice, type TableSink } from './role-batch.ts';
import type { Statement } from './statements.ts';
import { needsOwner, type TableAccess } from './table-access.ts';

/** The client that wrote a row, for a table whose code may depend on it. */
export interface Writer {
  readonly path: string;
  readonly role: string | null;
  readonly sessionRole: string | null;
  /** What its role needs on a superuser's table to run the statement, as an array; null if it must not run it. */
  readonly privileges: string | null;
}

/** Bytes of statements from which on a batch is sent. */
const BATCH_SIZE = 128 * 1024;

/**
 * Decides as whom each statement of a connection that replays runs. Statements about users' tables have no other way
 * into the pipeline, and all statements keep their order.
 *
 * - The proxy's role runs those about a table that reaches no code of a user.
 * - The owner runs the others, in a security-restricted operation (catalog/sql/replay-as.ts).
 * - If the owner is a superuser, the client's role may do so instead.
 */
export class RolePipeline {
  readonly #pipeline: StatementPipeline;
  readonly #asProxy: TableSink;
  /** The tables that this transaction has locked and checked since a user's code last ran. */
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

  /** Starts a transaction. */
  begin(): void {
    this.#checked.clear();
  }

  /** Returns the sink for the next statements, which are about this table. */
  forTable(access: TableAccess, lock: TableLock, writer?: Writer): TableSink {
    const usesWriter = access.hasCode && writer !== undefined;
    if (usesWriter || needsOwner(access)) return this.forOwner(access, lock, writer);
    this.#sendBatch();
    this.#check(access, lock);
    return this.#asProxy;
  }

  /** The same for statements that the owner must run, whatever the table reaches. */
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
    // The role's code may have altered its tables.
    this.#checked.clear();
  }

  /** Adds one of the proxy's own statements. */
  prepared(statement: Statement, check?: RowCheck): void {
    this.#sendBatch();
    this.#pipeline.prepared(statement, check);
  }

  /** The same for one that is not worth a name. It may be a schema statement. */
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
