import { catchesLockTimeout } from '../unrepeatable.ts';
import type { Scope, ScopeMode } from '../core/scopes.ts';
import { Budget } from './budget.ts';
import { ANY_ROWS } from './conditions.ts';
import type { Selection } from './conditions.ts';
import type { Database, Manner } from './database.ts';
import { Plan } from './plan.ts';
import type { Template } from './plan.ts';
import type { Body } from './routines.ts';
import { TriggerType } from './schema.ts';
import type { ForeignKey, Key, Trigger, Uses } from './schema.ts';
import { pathInside } from './search-path.ts';
import type { Table } from './tables.ts';
import { cast, DEFAULT, hasAlternatives, NULL, oneOf, PERHAPS_DEFAULT, roundedTo, UNKNOWN } from './terms.ts';
import type { Row, Term, Variable } from './terms.ts';
import { fieldsOfRow } from './variables.ts';
import type { WideReason } from './wide.ts';
import { SequenceUses } from './sequences.ts';

/** Walks a routine's body, and calls `Effects.insert`, `update` and so on for its statements. */
type RunBody = (body: Body, manner: Manner, variables: readonly Variable[]) => void;

/** An ON CONFLICT clause. Without `changes` it is DO NOTHING. */
export interface Conflict {
  readonly arbiters: readonly Key[];
  readonly changes: ((excluded: Row) => Row) | undefined;
}

/**
 * The name of a pseudo-column in a scope's conditions. Its value is the table's schema, which distinguishes tables of
 * the same name. The empty name cannot clash with a real column.
 */
export const SCHEMA_COLUMN = '';

export const uncertain = (manner: Manner): Manner => ({ ...manner, isUncertain: true });
const deferredIf = (isDeferred: boolean, manner: Manner): Manner => (isDeferred ? { ...manner, isDeferred } : manner);
const unknownRow = ({ columns }: Table): Row => new Map([...columns.keys()].map((name) => [name, UNKNOWN]));
const part = (row: Row, columns: readonly string[]): Row =>
  new Map(columns.map((name) => [name, row.get(name) ?? UNKNOWN]));
/** Returns a row's values for the columns of a key, which may include pseudo-columns. */
const keyIn = ({ caseless }: Table, row: Row, columns: readonly string[]): Row =>
  new Map(columns.map((name) => [name, row.get(caseless.get(name) ?? name) ?? UNKNOWN]));
const isFresh = (key: Key, row: Row): boolean => key.columns.some((name) => row.get(name)?.type === 'fresh');

/** Maps the values of a row of `table` to the columns at the other end of a foreign key. */
const across = (table: Table, row: Row, from: readonly string[], to: readonly string[]): Row =>
  new Map(to.map((name, at) => [name, cast(row.get(from[at]) ?? UNKNOWN, table.columns.get(from[at])?.kind)]));

/**
 * Collects the locks that PostgreSQL takes for operations on tables. Includes the indirect locks that result from
 * unique keys, foreign keys, views and triggers.
 */
export class Effects {
  readonly budget = new Budget();
  readonly plan: Plan;
  hasPassedValues = false;
  readonly #database: Database;
  readonly #run: RunBody;
  readonly #passesValues: boolean;
  readonly #seen = new Map<object, Set<string>>();

  /** Without `passesValues`, the arguments of routines and the rows of triggers are unknown values. */
  constructor(database: Database, run: RunBody, passesValues: boolean) {
    this.plan = new Plan(this.budget, new SequenceUses(database));
    this.#passesValues = passesValues;
    this.#database = database;
    this.#run = run;
  }

  lockWholeDatabase({ isDeferred = false }: Manner, reason?: WideReason): void {
    this.plan.reason ??= reason;
    if (reason === 'dynamic_sql') this.plan.sequences.unknowns += 1;
    this.plan.sequences.addUnknown({ isDeferred });
    this.plan.isUnbounded = true;
    this.plan.mayChangePath = true;
    this.plan.isDeferred ||= isDeferred;
  }

  call(oid: number, manner: Manner, variablesOf?: (body: Body) => Variable[]): void {
    const { body = '' } = this.#database.routines.get(oid) ?? {};
    this.plan.sequences.inBody(body, manner, () => this.#call(oid, manner, variablesOf));
  }

  #call(oid: number, manner: Manner, variablesOf?: (body: Body) => Variable[]): void {
    const { routines } = this.#database;
    // A volatile C function can have effects outside the database, such as an HTTP request.
    if (routines.unrepeatable.has(oid) || routines.get(oid)?.language === 'c') this.plan.isRepeatable = false;
    const [routine, body] = [routines.get(oid), routines.bodyOf(oid, this.budget)];
    if (routine === undefined || body === undefined) return this.lockWholeDatabase(manner, 'dynamic_sql');
    this.plan.catchesLockTimeout ||= catchesLockTimeout(routine.body);
    const { isDeferred } = manner;
    // The search path may change before a deferred call runs.
    const outer: Manner = { isUncertain: true, isDeferred, path: isDeferred === true ? undefined : manner.path };
    const inner: Manner = { ...outer, path: pathInside(routine, outer.path) };
    // Argument defaults run under the caller's path, and an SQL-standard body under the routine's.
    for (const one of [outer, inner]) this.evaluate(routine.uses, one);
    this.hasPassedValues ||= this.#passesValues && variablesOf !== undefined;
    const variables = this.#passesValues ? (variablesOf?.(body) ?? []) : [];
    if (this.#isNew(body, inner, variables)) this.#run(body, inner, variables);
  }

  evaluate(uses: Uses | undefined, outer: Manner): void {
    const manner = uncertain(outer);
    if (uses === undefined || !this.#isNew(uses, manner)) return;
    this.plan.mayChangePath ||= uses.setsConfig;
    if (uses.isUnrepeatable) this.plan.isRepeatable = false;
    if (uses.isMaterialized) this.plan.readsMaterialized = true;
    this.plan.sequences.add(uses.sequences, manner);
    if (uses.anySequence === 'reads') this.plan.sequences.readsAny = true;
    else if (uses.anySequence === 'takes') this.plan.sequences.addUnknown(manner);
    for (const oid of uses.functions) this.call(oid, manner);
    for (const oid of uses.relations) {
      const table = this.#database.tables.get(oid);
      if (table === undefined) {
        if (uses.writes || uses.locksRows) this.lockWholeDatabase(manner);
        continue;
      }
      if (table.relation.isSequence === true) this.plan.sequences.addRead(oid, false);
      this.evaluate(table.relation.readUses, manner);
      if (uses.locksRows) this.lock(table, 'update', ANY_ROWS, manner);
      if (!uses.writes) continue;
      this.#insertAny(table, manner);
      this.update(table, ANY_ROWS, unknownRow(table), manner);
      this.delete(table, ANY_ROWS, manner);
    }
  }

  lock(table: Table, mode: ScopeMode, { values, fit }: Selection, manner: Manner): void {
    const { relation, root, keys } = table;
    if (relation.kind === 'opaque') return this.lockWholeDatabase(manner);
    const policy = manner.waiting?.table === root.name ? manner.waiting.policy : undefined;
    if (relation.kind === 'view') {
      if (!this.#isNew(table, manner, mode)) return;
      for (const base of this.#bases(table, manner))
        this.lock(base, mode, ANY_ROWS, { ...manner, waiting: { table: base.root.name, policy } });
      return;
    }
    const exactWith = keys.filter(({ isExact }) => isExact && fit !== 'loose').map(({ columns }) => columns);
    if (fit === 'complete' && relation === root && !relation.hasRowSecurity) exactWith.push([...values.keys()]);
    this.#add(
      table,
      policy === undefined ? { mode } : { mode, policy },
      values,
      { exactWith, nullsAreEqual: false },
      manner,
    );
  }

  /** Adds the scopes for inserting a row. A column that is not in `given` gets its default. */
  insert(table: Table, given: Row, manner: Manner, conflict?: Conflict): void {
    for (const [name, term] of given)
      if (term === PERHAPS_DEFAULT) this.evaluate(table.columns.get(name)?.defaultUses, manner);
    if (!this.#isNew(table, manner, 'insert', [...given]) && conflict === undefined) return;
    const all = new Map([...table.columns.keys()].map((name) => [name, given.get(name) ?? DEFAULT]));
    const row = this.#write(table, TriggerType.insert, all, manner);
    for (const base of this.#bases(table, manner)) {
      this.#insertAny(base, uncertain(manner));
      if (conflict?.changes !== undefined) this.update(base, ANY_ROWS, unknownRow(base), manner);
    }
    const ifInserted = conflict === undefined ? manner : uncertain(manner);
    for (const key of table.keys) {
      const isArbiter = conflict?.arbiters.includes(key) === true;
      this.#addKey(
        table,
        key,
        row,
        isArbiter ? manner : ifInserted,
        conflict !== undefined && conflict.changes === undefined,
      );
      if (!isArbiter || conflict.changes === undefined || isFresh(key, row)) continue;
      const existing: Selection = key.nullsAreEqual
        ? ANY_ROWS
        : { values: keyIn(table, row, key.columns), fit: 'partial' };
      this.lock(table, 'no key update', existing, manner);
      this.#change(table, existing, conflict.changes(row), ifInserted);
    }
    for (const key of table.foreignKeys) this.#lockParent(table, key, row, ifInserted);
  }

  update(table: Table, rows: Selection, changes: Row, manner: Manner): void {
    if (!this.#isNew(table, manner, 'update', [...rows.values], rows.fit, [...changes])) return;
    this.lock(table, 'no key update', rows, manner);
    this.#change(table, rows, changes, manner);
    for (const base of this.#bases(table, manner)) this.update(base, ANY_ROWS, unknownRow(base), manner);
  }

  delete(table: Table, rows: Selection, manner: Manner): void {
    if (!this.#isNew(table, manner, 'delete', [...rows.values], rows.fit)) return;
    this.lock(table, 'update', rows, manner);
    this.#write(table, TriggerType.delete, new Map(), manner, rows.values);
    for (const base of this.#bases(table, manner)) this.delete(base, ANY_ROWS, manner);
    for (const key of table.referencedBy) this.#followChildren(table, key, rows, undefined, manner);
  }

  #insertAny(table: Table, manner: Manner): void {
    for (const { defaultUses } of table.columns.values()) this.evaluate(defaultUses, manner);
    this.insert(table, unknownRow(table), manner);
  }

  /**
   * Adds the scopes for the SET list of an update. PostgreSQL takes some locks only if a value changes. Those are
   * marked uncertain, because the new value may equal the old value.
   */
  #change(table: Table, rows: Selection, assigned: Row, manner: Manner): void {
    const changes = this.#write(table, TriggerType.update, assigned, manner, rows.values);
    const touches = (columns: readonly string[]): boolean => columns.some((name) => changes.has(name));
    const row = new Map([...rows.values, ...changes]);
    const ifChanged = uncertain(manner);
    const isOneRow = rows.fit === 'complete' && ![...rows.values.values()].some(hasAlternatives);
    for (const key of table.keys.filter(({ inputs }) => touches(inputs))) {
      if (key.isReferable) this.lock(table, 'update', rows, ifChanged);
      this.#addKey(table, key, row, isOneRow ? manner : ifChanged, false);
    }
    for (const key of table.foreignKeys) if (touches(key.columns)) this.#lockParent(table, key, row, ifChanged);
    for (const key of table.referencedBy)
      if (touches(key.parentColumns)) this.#followChildren(table, key, rows, row, manner);
    if (!table.lineage.some(({ partitionedBy }) => touches(partitionedBy))) return;
    // A row moves to another partition by a deletion and an insertion.
    this.delete(table, rows, ifChanged);
    this.insert(table, part(row, [...table.columns.keys()]), ifChanged);
  }

  /**
   * Adds the scopes of the triggers, defaults and other expressions that a write runs. Returns the row's values after
   * defaults, BEFORE triggers and generated columns have been applied. `old` has the known values of an existing row.
   */
  #write(table: Table, event: number, given: Row, manner: Manner, old?: Row): Row {
    this.plan.writes = true;
    this.budget.spend(table.columns.size + table.triggers.length);
    this.evaluate(table.relation.readUses, manner);
    this.evaluate(this.#database.typeUses, manner);
    for (const { kind, writeUses, ruleUses } of table.lineage) {
      if (ruleUses !== undefined) this.plan.sequences.guessUses(ruleUses, manner);
      if (kind === 'opaque') this.lockWholeDatabase(manner);
      this.evaluate(writeUses, manner);
    }
    const row = new Map(given);
    const generate = (): void => {
      for (const { name, generatedFrom } of table.columns.values())
        if (generatedFrom?.some((input) => row.has(input)) === true) row.set(name, DEFAULT);
    };
    generate();
    const fired: Trigger[] = [];
    for (const trigger of table.triggers) {
      const { type, columns, onlyAssigns, function: oid } = trigger;
      if ((type & event) === 0) continue;
      if (event === TriggerType.update && columns.length > 0 && !columns.some((name) => row.has(name))) continue;
      if (onlyAssigns === undefined) fired.push(trigger);
      if ((type & TriggerType.beforeRow) !== TriggerType.beforeRow) continue;
      for (const name of onlyAssigns ??
        this.#database.routines.bodyOf(oid, this.budget)?.assigns ??
        table.columns.keys())
        row.set(name, UNKNOWN);
    }
    generate();
    for (const { name, kind, scale, default: type = 'null', defaultUses } of table.columns.values()) {
      if (row.get(name) === DEFAULT || given.get(name) === DEFAULT) this.evaluate(defaultUses, manner);
      if (row.get(name) === DEFAULT) row.set(name, { type });
      if (kind !== undefined && scale !== undefined && row.has(name))
        row.set(name, roundedTo(row.get(name)!, kind, scale));
    }
    if (fired.length > 0) this.#fire(table, fired, old, event === TriggerType.delete ? undefined : row, manner);
    return row;
  }

  /** Calls trigger functions. `old` is undefined for INSERT, and `changes` is undefined for DELETE. */
  #fire(
    table: Table,
    triggers: readonly Trigger[],
    old: Row | undefined,
    changes: Row | undefined,
    manner: Manner,
  ): void {
    // A BEFORE trigger that returns OLD undoes the changes for the later triggers.
    const mayUndo = triggers.some(
      ({ type, function: oid }) =>
        (type & TriggerType.beforeRow) === TriggerType.beforeRow &&
        this.#database.routines.bodyOf(oid, this.budget)?.returnsOld === true,
    );
    const row = new Map(old);
    for (const [name, term] of changes ?? [])
      row.set(name, old !== undefined && mayUndo ? oneOf([term, old.get(name) ?? UNKNOWN]) : term);
    const variablesOf = (body: Body): Variable[] => {
      this.budget.spend(table.columns.size);
      return [...fieldsOfRow('new', changes && row, table, body), ...fieldsOfRow('old', old, table, body)];
    };
    for (const { type, isDeferrable, function: oid } of triggers) {
      const hasRow = (type & TriggerType.row) !== 0 && table.relation.kind !== 'view';
      this.call(oid, deferredIf(isDeferrable, manner), hasRow ? variablesOf : undefined);
    }
  }

  #lockParent(table: Table, key: ForeignKey, row: Row, manner: Manner): void {
    const parent = this.#database.tables.get(key.parent);
    if (parent === undefined) return this.lockWholeDatabase(manner);
    const values = across(table, row, key.columns, key.parentColumns);
    this.lock(parent, 'key share', { values, fit: 'partial' }, deferredIf(key.isDeferrable, manner));
  }

  /** Adds the scopes of a foreign key's ON UPDATE action, or of its ON DELETE action if `newRow` is undefined. */
  #followChildren(
    table: Table,
    key: Table['referencedBy'][number],
    rows: Selection,
    newRow: Row | undefined,
    outer: Manner,
  ): void {
    const child = this.#database.tables.get(key.child)!;
    // The action runs as the owner of the child table.
    const manner = uncertain({ ...outer, path: { setting: outer.path?.setting } });
    const children: Selection = { values: across(table, rows.values, key.parentColumns, key.columns), fit: 'loose' };
    const action = newRow === undefined ? key.onDelete : key.onUpdate;
    const setTo = (term: Term): void =>
      this.update(child, children, new Map(key.columns.map((name) => [name, term])), manner);
    // 'n' is SET NULL, 'd' is SET DEFAULT, and 'c' is CASCADE. The first two may set only part of a composite key.
    if (action === 'n' || action === 'd') {
      setTo(action === 'n' ? NULL : DEFAULT);
      if (key.columns.length > 1 && action === 'd') setTo(UNKNOWN);
      else if (key.columns.length > 1 && child.triggers.length > 0) {
        const either = [...children.values].map(([name, term]) => [name, oneOf([NULL, term])] as const);
        this.update(child, children, new Map(either), manner);
      }
    } else if (action !== 'c') this.lock(child, 'key share', children, deferredIf(key.isDeferrable, manner));
    else if (newRow === undefined) this.delete(child, children, manner);
    else this.update(child, children, across(table, newRow, key.parentColumns, key.columns), manner);
  }

  #addKey(table: Table, key: Key, row: Row, manner: Manner, isOptional: boolean): void {
    if (isFresh(key, row)) return;
    // Identify the index by its columns, because its name can differ between partitions and between tenant schemas.
    const scope = { mode: 'key', index: key.inputs.join(), ...(isOptional && { isOptional }) } as const;
    const matching = { exactWith: key.isExact ? [key.columns] : [], nullsAreEqual: key.nullsAreEqual };
    this.#add(table, scope, keyIn(table, row, key.columns), matching, deferredIf(key.isDeferrable, manner));
  }

  #add(
    { relation, root, hasNamesake, columns, caseless }: Table,
    fields: Pick<Scope, 'mode' | 'index' | 'policy' | 'isOptional'>,
    values: Row,
    { exactWith, nullsAreEqual }: Pick<Template, 'exactWith' | 'nullsAreEqual'>,
    { isUncertain = false, isAmbiguous = false, isDeferred = false, target }: Manner,
  ): void {
    const equalities = hasNamesake && !isAmbiguous ? [[SCHEMA_COLUMN, [root.schema]] as const] : [];
    const scope = {
      table: root.name,
      ...fields,
      equalities,
      isExact: false,
      ...(isDeferred && { isDeferred }),
      ...(relation === root && target === root.oid && { isDirect: true }),
    };
    this.plan.writes = true;
    this.plan.isDeferred ||= isDeferred;
    const terms = new Map(
      [...values].map(([name, term]) => [name, cast(term, caseless.has(name) ? 'caseless' : columns.get(name)?.kind)]),
    );
    // A scope with a value for a column must be comparable with one that has a value only for lower() of that column.
    for (const [name, column] of caseless)
      if (terms.has(column) && !terms.has(name)) terms.set(name, cast(terms.get(column)!, 'caseless'));
    const matching = { exactWith: isUncertain || isAmbiguous ? [] : exactWith, nullsAreEqual };
    this.plan.add({ scope, columns: [...terms.keys()], independent: values.size, ...matching }, [...terms.values()]);
  }

  /** The relations in the query of a view. */
  #bases({ relation }: Table, manner: Manner): Table[] {
    if (relation.kind !== 'view') return [];
    const oids = relation.readUses?.relations.filter((oid) => oid !== relation.oid) ?? [];
    const bases = oids.flatMap((oid) => this.#database.tables.get(oid) ?? []);
    if (bases.length < oids.length) this.lockWholeDatabase(manner);
    return bases;
  }

  /**
   * Records an operation, and returns false if it was seen before. This ends cycles of cascades, views and routines.
   */
  #isNew(subject: object, manner: Manner, ...operation: unknown[]): boolean {
    const seen = this.#seen.get(subject) ?? new Set();
    const name = JSON.stringify([manner, operation]);
    this.budget.spendOn(name);
    if (seen.has(name)) return false;
    this.#seen.set(subject, seen.add(name));
    return true;
  }
}
