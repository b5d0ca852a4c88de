import { TABLE_USE, VIEW_READ, WHOLE_DATABASE } from '../core/scopes.ts';
import type { Equality, Scope } from '../core/scopes.ts';
import type { Budget } from './budget.ts';
import { MAX_ROWS } from './merged-rows.ts';
import type { Term } from './terms.ts';
import { MAX_VALUES } from './values.ts';
import type { Values } from './values.ts';
import type { WideReason } from './wide.ts';
import type { SequenceUses } from './sequences.ts';

export interface StatementScope extends Scope {
  /**
   * Set if several schemas have a table of this name, and the client's statement names it directly rather than through
   * a routine or view. PostgreSQL then checks the client's own privileges, so the scope can be narrowed to the schemas
   * in which the client may use the table (privileges.ts).
   */
  readonly isDirect?: boolean;
}

/** The names of a session's temporary tables. */
export interface TableNames {
  has(name: string): boolean;
  /** True if any temporary table may lock permanent rows, even one that the statement seems to create. */
  readonly isDisabled?: boolean;
}

/** A scope without its column values, which each execution of the statement supplies. */
export interface Template {
  readonly scope: StatementScope;
  readonly columns: readonly string[];
  /** The number of leading `columns` that are independent. The values of the others follow from theirs. */
  readonly independent: number;
  /** Lists of columns, such as unique keys. The scope gets `isExact` if all columns of some list have known values. */
  readonly exactWith: readonly (readonly string[])[];
  readonly nullsAreEqual: boolean;
}

/** The possible values of each of `Template.columns`, or undefined for a column whose values are unknown. */
type Tuple = readonly (readonly string[] | undefined)[];

/** Up to this many rows with a composite key get one scope each. More rows are merged into one approximate scope. */
const MAX_SEPARATE_ROWS = 16;
const LARGEST_PLAN = 512 * 1024;
/** Represents NULL under NULLS NOT DISTINCT. No real value in a scope equals it, because none ends with a space. */
export const NULL_VALUE = 'NULL ';

/**
 * The scopes of a statement, with placeholders for its constants and parameters. `scopesWith` fills in the values for
 * each execution.
 */
export class Plan {
  /** False if the statement is known to call a routine that must not run twice. */
  isRepeatable = true;
  /** True if the statement is known to call a routine that may handle the error of lock_timeout. */
  catchesLockTimeout = false;
  writes = false;
  isUnbounded = false;
  /** Why `isUnbounded` is set, unless the cause is an unknown object. */
  reason: WideReason | undefined;
  isDeferred = false;
  /** True if an unqualified name exists in several schemas. */
  dependsOnPath = false;
  mayChangePath = false;
  readsMaterialized = false;
  /** The scope of a statement that fills a new table or a materialized view. */
  fill: Scope | undefined;
  /**
   * The names of used tables that the schema lacks, each with whether its use is deferred. Unless all are temporary
   * tables, the statement gets the scope of the whole database.
   */
  readonly unknownTables = new Map<string, boolean>();
  /** The temporary tables that the statement itself creates, as in a function. */
  readonly createdTables = new Set<string>();
  readonly sequences: SequenceUses;
  readonly #entries = new Map<string, { template: Template; rows: Map<string, readonly Term[]> }>();
  readonly #budget: Budget;
  /** The approximate memory use of the plan, in characters. */
  size = 0;

  constructor(budget: Budget, sequences: SequenceUses) {
    this.sequences = sequences;
    this.#budget = budget;
  }

  /** Throws RangeError if the plan becomes too large. */
  add(template: Template, terms: readonly Term[]): void {
    const [name, row] = [JSON.stringify(template), JSON.stringify(terms)];
    this.#budget.spendOn(name + row);
    const entry = this.#entries.get(name) ?? { template, rows: new Map<string, readonly Term[]>() };
    if (!entry.rows.has(row)) this.size += row.length + (entry.rows.size === 0 ? name.length : 0);
    if (this.size > LARGEST_PLAN) throw new RangeError('the statement has too many scopes');
    entry.rows.set(row, terms);
    this.#entries.set(name, entry);
  }

  scopesWith(values: Values, temporary?: TableNames): StatementScope[] {
    const scopes: Scope[] = [];
    let { isUnbounded, isDeferred } = this;
    for (const [name, isUseDeferred] of this.unknownTables) {
      const isTemporary = this.createdTables.has(name) || temporary?.has(name) === true;
      if (isTemporary && temporary?.isDisabled !== true) continue;
      isUnbounded = true;
      isDeferred ||= isUseDeferred;
    }
    if (isUnbounded) scopes.push(isDeferred ? { ...WHOLE_DATABASE, isDeferred: true } : WHOLE_DATABASE);
    for (const { template, rows } of this.#entries.values()) {
      if (isUnbounded && template.scope.mode !== 'key') continue;
      const tuples: Tuple[] = [];
      for (const terms of rows.values()) {
        const tuple = terms.map((term) => known(values, term, template.nullsAreEqual));
        if (tuple.every((column) => column?.length !== 0)) tuples.push(tuple);
      }
      scopes.push(...merged(template, tuples, values.hasMergedRows));
    }
    const unnamed = this.fill ?? (this.readsMaterialized && this.writes ? VIEW_READ : undefined);
    if (unnamed !== undefined && !isUnbounded) scopes.push(unnamed);
    return scopes.length === 0 && this.writes ? [TABLE_USE] : scopes;
  }
}

function known(values: Values, term: Term, nullsAreEqual: boolean): string[] | undefined {
  const found: string[] = [];
  for (const value of values.of(term)) {
    if (value === undefined) return undefined;
    if (value !== null || nullsAreEqual) found.push(value ?? NULL_VALUE);
  }
  return found;
}

function merged(template: Template, tuples: readonly Tuple[], hasMergedRows: boolean): Scope[] {
  if (tuples.length < 2) return tuples.map((tuple) => filled(template, tuple, hasMergedRows));
  const columns = template.columns.map((_name, at) => tuples.map((tuple) => tuple[at]));
  // A merged scope has one set of values for each column. That is exact only if the rows differ in at most one column.
  // For example, the merged scope of (1, 2) and (3, 4) also matches (1, 4).
  const isFaithful =
    columns.slice(0, template.independent).filter((column) => new Set(column.map((one) => one?.join('\0'))).size > 1)
      .length < 2;
  if (!isFaithful && tuples.length <= MAX_SEPARATE_ROWS)
    return tuples.map((tuple) => filled(template, tuple, hasMergedRows));
  const union = columns.map((column) => (column.includes(undefined) ? undefined : column.flatMap((one) => one ?? [])));
  return [filled(isFaithful ? template : { ...template, exactWith: [] }, union, hasMergedRows)];
}

function filled({ scope, columns, independent, exactWith }: Template, tuple: Tuple, hasMergedRows: boolean): Scope {
  const limit = hasMergedRows ? MAX_ROWS : MAX_VALUES;
  const equalities: Equality[] = [...scope.equalities];
  tuple.forEach((values, at) => {
    const distinct = values !== undefined && values.length > 1 ? [...new Set(values)] : values;
    if (distinct !== undefined && distinct.length <= limit) equalities.push([columns[at], distinct]);
  });
  if (hasMergedRows && tuple.slice(0, independent).filter((values) => new Set(values).size > 1).length > 1)
    return { ...scope, equalities, isExact: false };
  const isExact = exactWith.some((names) => names.every((name) => equalities.some(([column]) => column === name)));
  return { ...scope, equalities, isExact };
}
