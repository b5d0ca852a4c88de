import { randomBytes } from 'node:crypto';
import { literal } from '../../../runtime/sql-text.ts';
import { parse } from '../../../sql/text/parser.ts';
import { accessChecks } from './access-checks.ts';
import { ArrayText } from '../bulk/array-text.ts';
import { insertCopied } from '../bulk/copied-rows.ts';
import type { RowCheck, StatementPipeline } from '../pipeline.ts';
import type { Statement, TableStatements } from '../rows/statements.ts';
import type { TableAccess } from './table-access.ts';

/** Receives the statements for one table. */
export interface TableSink {
  prepared(statement: Statement, check?: RowCheck): void;
  once(sql: string, parameters?: readonly (Buffer | null)[], check?: RowCheck): void;
  /** Runs a query whose value is an array of numbers. */
  ask(statement: Statement, onAnswer: (numbers: number[]) => void): void;
  /** Inserts rows that are in the text format of COPY. */
  copy(table: TableStatements, data: Buffer): void;
}

/** The arguments of `multimaster.replay_as()` that determine the role and the search path. */
export type RoleChoice = readonly [
  owner: string,
  path: string | null,
  writer: string | null,
  sessionRole: string | null,
  relation: string | null,
  privileges: string | null,
];

const REPLAY_AS = 'SELECT multimaster.replay_as($2, $1, $3, $4, $5, $6, $7, $8)';
const NULL = Buffer.from('NULL');
const NO_STATEMENTS = Buffer.from('{}');
const COMMA = Buffer.from(',');
const CLOSE = Buffer.from(')');

/** Returns the parts of a dollar-quoted constant, which needs no escapes. */
function constant(value: Buffer | null): Buffer[] {
  if (value === null) return [NULL];
  let tag = '$v';
  while (value.includes(tag)) tag += randomBytes(4).toString('hex');
  const quote = Buffer.from(`${tag}$`);
  return [quote, value, quote];
}

export const numbersOf = (array: string): number[] => (array.match(/\d+/g) ?? []).map(Number);

/**
 * Adds RETURNING to a write, so that its rows can be counted. When a function runs a prepared statement with EXECUTE,
 * the row count covers only returned rows.
 */
const returningRows = (sql: string): string => (parse(sql)?.at(0)?.name === 'SelectStmt' ? sql : `${sql} RETURNING 1`);

/**
 * Consecutive statements that run under one role, in one call of `multimaster.replay_as()`. The proxy's superuser role
 * only prepares them, which runs no user-defined code. Parameter conversion, planning and execution happen under the
 * chosen role.
 */
export class RoleBatch implements TableSink {
  readonly choice: RoleChoice;
  readonly #pipeline: StatementPipeline;
  readonly #statements = new ArrayText();
  readonly #checks: (RowCheck | undefined)[] = [];
  /** The tables for which `use` has already queued the check of the table's owner. */
  readonly #used = new Set<TableAccess>();
  /**
   * Maps a table's name to the view through which this batch accesses it. A view is needed if the table's owner cannot
   * access all rows directly. `send` drops the views.
   */
  readonly #views = new Map<string, string>();
  /** The current table and its view, if the next statements must go through a view. */
  #viewed: { readonly table: string; readonly view: string } | undefined;

  constructor(pipeline: StatementPipeline, choice: RoleChoice) {
    this.#pipeline = pipeline;
    this.choice = choice;
  }

  /** The size of the buffered statements, in bytes. */
  get length(): number {
    return this.#statements.length;
  }

  /**
   * Selects the table for the next statements. Queues a check that the cached facts about its owner are still true. If
   * the owner cannot access all rows directly, also creates a view for the statements to use.
   */
  use(access: TableAccess): void {
    const { name, owner, needsView } = access;
    if (!this.#used.has(access)) this.#pipeline.prepared(accessChecks(access).owner);
    this.#used.add(access);
    this.#viewed = undefined;
    if (!needsView) return;
    let view = this.#views.get(name);
    if (view === undefined) {
      // Use a random name. A fixed name could collide with the view of another replayed transaction, which keeps that
      // name reserved for as long as it is prepared.
      view = `multimaster."view ${randomBytes(8).toString('hex')}"`;
      this.#views.set(name, view);
      this.#pipeline.once(`SELECT multimaster.create_owner_view(${[view, name, owner].map(literal).join(', ')})`);
    }
    this.#viewed = { table: name, view };
  }

  prepared(statement: Statement, check?: RowCheck): void {
    this.#statements.value(this.#execute(statement, check !== undefined));
    this.#checks.push(check);
  }

  ask(statement: Statement, onAnswer: (numbers: number[]) => void): void {
    this.#sendStatements();
    this.#call(NO_STATEMENTS, this.#execute(statement, false), onAnswer);
  }

  #execute({ key, sql, parameters }: Statement, isCounted: boolean): Buffer {
    const name = this.#pipeline.nameOf(`${isCounted} ${this.#viewed?.view ?? ''} ${key}`, () =>
      this.#throughView(isCounted ? returningRows(sql) : sql),
    );
    const parts: Buffer[] = [Buffer.from(`EXECUTE ${name}${parameters.length > 0 ? '(' : ''}`)];
    for (const [at, value] of parameters.entries())
      parts.push(...constant(value), at < parameters.length - 1 ? COMMA : CLOSE);
    return Buffer.concat(parts);
  }

  /**
   * Adds a statement to the batch. A statement without parameters is both parsed and executed as the batch's role, so
   * it may safely contain an expression that a user wrote.
   */
  once(sql: string, parameters: readonly (Buffer | null)[] = [], check?: RowCheck): void {
    if (parameters.length > 0) return this.prepared({ key: sql, sql, parameters }, check);
    this.#statements.value(Buffer.from(this.#throughView(sql)));
    this.#checks.push(check);
  }

  /** Inserts the rows with INSERT, because a function cannot run COPY FROM STDIN. */
  copy(table: TableStatements, data: Buffer): void {
    this.prepared(insertCopied(table, data));
  }

  #throughView(sql: string): string {
    const viewed = this.#viewed;
    return viewed === undefined ? sql : sql.replaceAll(viewed.table, viewed.view);
  }

  #call(statements: Buffer, question: Buffer | null, onResult: (numbers: number[]) => void): void {
    const choice = this.choice.map((text) => (text === null ? null : Buffer.from(text)));
    const parameters = [statements, ...choice, question];
    this.#pipeline.value({ key: REPLAY_AS, sql: REPLAY_AS, parameters }, (text) => onResult(numbersOf(text)));
  }

  #sendStatements(): void {
    const checks = this.#checks.splice(0);
    if (checks.length === 0) return;
    this.#call(this.#statements.take(), null, (counts) => {
      for (const [at, check] of checks.entries()) check?.(counts[at]);
    });
  }

  /** Adds the batch's call of `multimaster.replay_as()` to the pipeline, and then drops the batch's views. */
  send(): void {
    this.#sendStatements();
    for (const view of this.#views.values())
      this.#pipeline.once(`SELECT multimaster.execute_quietly(${literal(`DROP VIEW ${view}`)})`);
  }
}
