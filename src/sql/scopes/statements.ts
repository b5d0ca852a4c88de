import type { Scope, ScopeMode } from '../core/scopes.ts';
import { bodyIn } from '../notify.ts';
import { child, descendants, firstEntry, flag, list, text } from '../parser.ts';
import type { Node, RawStatement } from '../parser.ts';
import { changesOf, conflictOf, isLimited, newRowOf, newRowsOf, targetsIn } from './assignments.ts';
import { aliasOf, ANY_ROWS, equatedIn, narrowed, selectionOf } from './conditions.ts';
import { Effects, uncertain } from './effects.ts';
import type { Database, Manner } from './effects.ts';
import type { Plan } from './plan.ts';
import { parseBody } from './routines.ts';
import type { Table } from './tables.ts';
import { hasAlternatives, namesIn, UNKNOWN } from './terms.ts';
import type { TermSource } from './terms.ts';

/** FETCH, SET CONSTRAINTS and COMMIT lock only what an earlier statement has announced as deferred. */
const LOCKS_NOTHING =
  /^(Variable.+|Transaction|ConstraintsSet|Fetch|ClosePortal|Notify|Listen|Unlisten|Prepare|Deallocate)Stmt$/;
const SYSTEM_SCHEMAS = ['pg_catalog', 'information_schema', 'multimaster'];
const MODES: Partial<Record<string, ScopeMode>> = {
  LCS_FORKEYSHARE: 'key share',
  LCS_FORSHARE: 'share',
  LCS_FORNOKEYUPDATE: 'no key update',
};
const POLICIES: Record<string, Scope['policy']> = { LockWaitSkip: 'skip locked', LockWaitError: 'nowait' };

interface Context {
  readonly source: TermSource;
  readonly manner: Manner;
  /** The WITH queries that are visible. */
  readonly queries: ReadonlyMap<string, Node>;
  readonly statement: Node;
}

/** Throws GrammarFailure. Statements that are too complex, or nested too deeply, may do anything. */
export function planOf(statements: readonly RawStatement[], database: Database): Plan {
  const walker = new Walker(database);
  try {
    walker.run(statements, {}, true);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    walker.effects.anything({});
  }
  return walker.effects.plan;
}

const queryOf = (range: Node, { queries }: Context): Node | undefined =>
  'schemaname' in range ? undefined : queries.get(text(range, 'relname'));

/** EXPLAIN EXECUTE evaluates its parameters even without ANALYZE. */
const explainRuns = (explain: Node): boolean =>
  'params' in child(child(explain, 'query'), 'ExecuteStmt') ||
  list(explain, 'options').some((one) => child(one, 'DefElem')['defname'] === 'analyze');

/** Finds the operations on tables and the calls in parse trees. */
class Walker {
  readonly effects: Effects;
  readonly #database: Database;
  /** The tables that each SELECT locks with NOWAIT or SKIP LOCKED. */
  readonly #policies = new Map<Node, Map<Table, Scope['policy']>>();

  constructor(database: Database) {
    this.#database = database;
    this.effects = new Effects(database, ({ statements }, manner) => this.run(statements, manner, false));
  }

  run(statements: readonly RawStatement[], manner: Manner, isShape: boolean): void {
    const { kindOf, routines } = this.#database;
    const source: TermSource = {
      isShape,
      budget: this.effects.budget,
      kindOf,
      isRoutine: (name) => routines.named(name)?.length !== 0,
    };
    for (const { name, node } of statements)
      this.#visit(name, node, { source, manner, queries: new Map(), statement: node });
  }

  /** `type` is the type of a node, or the name of the field or the position that holds it. */
  #visit(type: string, node: Node, outer: Context): void {
    if (type === 'withClause' || type === 'lockingClause' || LOCKS_NOTHING.test(type)) return;
    if (type === 'ExplainStmt' && !explainRuns(node)) return;
    this.effects.budget.spend(1);
    let context = 'withClause' in node ? this.#with(child(node, 'withClause'), outer) : outer;
    if (type === 'DeclareCursorStmt') context = { ...context, manner: { ...context.manner, isDeferred: true } };
    for (const [key, value] of Object.entries(node))
      if (typeof value === 'object' && value !== null) this.#visit(key, value as Node, context);
    if (/^[A-Z]\w+Stmt$/.test(type)) this.#statement(type, node, context);
    else this.#expression(type, node, context);
  }

  #with(clause: Node, outer: Context): Context {
    const all = list(clause, 'ctes').map((one) => child(one, 'CommonTableExpr'));
    const queries = new Map(outer.queries);
    const context = { ...outer, queries };
    if (flag(clause, 'recursive')) for (const query of all) queries.set(text(query, 'ctename'), query);
    for (const query of all) {
      this.#visit('', query, context);
      queries.set(text(query, 'ctename'), query);
    }
    return context;
  }

  #expression(type: string, node: Node, context: Context): void {
    const { effects } = this;
    const { routines, typeUses } = this.#database;
    const { manner } = context;
    if (type === 'FuncCall' || type === 'funccall') {
      const [name, schema] = namesIn(node, 'funcname').reverse();
      const called = routines.named(name, schema);
      if (called === undefined) effects.anything(manner);
      else for (const { oid } of called) effects.call(oid, manner);
    } else if (type === 'ColumnRef' || type === 'A_Indirection') {
      for (const name of [...namesIn(node, 'fields').slice(1), ...namesIn(node, 'indirection')])
        for (const { oid, takesRow } of routines.named(name) ?? []) if (takesRow) effects.call(oid, manner);
    } else if (type === 'A_Expr' || type === 'SubLink') {
      const name = namesIn(node, type === 'A_Expr' ? 'name' : 'operName').at(-1) ?? '=';
      for (const operator of name.includes('BETWEEN') ? ['<', '<=', '>', '>='] : [name])
        for (const oid of routines.ofOperator(operator)) effects.call(oid, manner);
    } else if (type === 'TypeCast') effects.evaluate(typeUses, manner);
    else if (type === 'RangeVar') this.#read(node, context);
    else if (type === 'intoClause') effects.anything(manner);
    // The branches of a set operation appear without their type.
    else if (type === 'larg' || type === 'rarg') this.#statement('SelectStmt', node, context);
  }

  #statement(type: string, node: Node, context: Context): void {
    switch (type) {
      case 'SelectStmt':
        for (const clause of list(node, 'lockingClause')) this.#lock(node, child(clause, 'LockingClause'), context);
        return;
      case 'InsertStmt':
        return this.#insert(node, context);
      case 'UpdateStmt':
      case 'DeleteStmt':
        return this.#modify(node, context);
      case 'MergeStmt':
        return this.#merge(node, context);
      case 'CopyStmt':
        return this.#copy(node, context);
      case 'DoStmt': {
        const { language, body = '' } = bodyIn(node);
        const statements = parseBody(language, body, this.effects.budget)?.statements;
        if (statements === undefined) return this.effects.anything(context.manner);
        return this.run(statements, uncertain(context.manner), false);
      }
      case 'CallStmt':
      case 'ExplainStmt':
      case 'DeclareCursorStmt':
        return;
      default:
        this.effects.anything(context.manner);
    }
  }

  /** The tables that a name may mean. One of them must have the assigned columns, or the schema is out of date. */
  #tables(range: Node, { manner, source }: Context, targets: readonly Node[] = []): [Table, Manner][] {
    const tables = this.#database.tables.named(text(range, 'schemaname'), text(range, 'relname'));
    source.budget.spend(tables.length);
    if (!tables.some(({ columns }) => targets.every((target) => columns.has(text(target, 'name')))))
      this.effects.anything(manner);
    if (tables.length === 1) return [[tables[0], manner]];
    return tables.map((table) => [
      table,
      { ...manner, isAmbiguous: true, ...(source.isShape && { target: table.relation.oid }) },
    ]);
  }

  #read(range: Node, context: Context): void {
    const [schema, name] = [text(range, 'schemaname'), text(range, 'relname')];
    if (queryOf(range, context) !== undefined) return;
    const { tables } = this.#database;
    const isTransition = !context.source.isShape && tables.isTransitionTable(name);
    const isSystem = schema === '' ? name.startsWith('pg_') || isTransition : SYSTEM_SCHEMAS.includes(schema);
    if (isSystem && tables.named(schema, name).length === 0) return;
    for (const [{ relation }, manner] of this.#tables(range, context)) this.effects.evaluate(relation.readUses, manner);
  }

  #lock(select: Node, clause: Node, context: Context): void {
    const only = list(clause, 'lockedRels').map((one) => aliasOf(child(one, 'RangeVar')));
    const policy = POLICIES[text(clause, 'waitPolicy')];
    const items = list(select, 'fromClause');
    for (const item of items) {
      this.effects.budget.spend(items.length + only.length);
      const [type, node] = firstEntry(item);
      if (type === 'JoinExpr') items.push(child(node, 'larg'), child(node, 'rarg'));
      else if (type === 'RangeTableSample') items.push(child(node, 'relation'));
      else if (only.length > 0 && !only.includes(aliasOf(node))) continue;
      else if (type === 'RangeSubselect') {
        const inner = { ...context, manner: uncertain(context.manner) };
        this.#lock(child(child(node, 'subquery'), 'SelectStmt'), { ...clause, lockedRels: [] }, inner);
      } else if (type === 'RangeVar' && queryOf(node, context) === undefined) {
        // The alias of a join hides or renames the columns of its tables.
        const isHidden = items.some((one) => 'alias' in child(one, 'JoinExpr'));
        for (const [table, manner] of this.#tables(node, context)) {
          let rows = isHidden ? ANY_ROWS : selectionOf(child(select, 'whereClause'), node, table, context.source);
          if (items.length > 1 || isLimited(select) || select !== context.statement) rows = narrowed(rows);
          if (isLimited(select) && [...rows.values.values()].some(hasAlternatives)) rows = { ...rows, fit: 'loose' };
          const waiting = { table: table.root.name, policy };
          this.effects.lock(table, MODES[text(clause, 'strength')] ?? 'update', rows, { ...manner, waiting });
          this.#policies.set(
            select,
            (this.#policies.get(select) ?? new Map<Table, Scope['policy']>()).set(table, policy),
          );
        }
      }
    }
  }

  #insert(node: Node, context: Context): void {
    const targets = [...targetsIn(node, 'cols'), ...targetsIn(child(node, 'onConflictClause'), 'targetList')];
    for (const [table, manner] of this.#tables(child(node, 'relation'), context, targets)) {
      const { rows, isCertain } = newRowsOf(node, table, context.source);
      const conflict = conflictOf(node, table, context.source);
      for (const row of rows) this.effects.insert(table, row, isCertain ? manner : uncertain(manner), conflict);
    }
  }

  #modify(node: Node, context: Context): void {
    const [range, condition] = [child(node, 'relation'), child(node, 'whereClause')];
    const joined = [...list(node, 'fromClause'), ...list(node, 'usingClause')];
    const feeders = feedersOf(condition, joined, context);
    for (const [table, outer] of this.#tables(range, context, targetsIn(node, 'targetList'))) {
      const selected = selectionOf(condition, range, table, context.source);
      const rows = joined.length > 0 ? narrowed(selected) : selected;
      // A queue statement changes only rows that its subquery has locked without waiting.
      const policy = feeders.map((select) => this.#policies.get(select)?.get(table)).find((one) => one !== undefined);
      const manner = { ...outer, waiting: { table: table.root.name, policy } };
      if ('targetList' in node) this.effects.update(table, rows, changesOf(node, context.source), manner);
      else this.effects.delete(table, rows, manner);
    }
  }

  #merge(node: Node, context: Context): void {
    const range = child(node, 'relation');
    const { source } = context;
    for (const clause of list(node, 'mergeWhenClauses').map((one) => child(one, 'MergeWhenClause'))) {
      for (const [table, outer] of this.#tables(range, context, targetsIn(clause, 'targetList'))) {
        const manner = uncertain(outer);
        const isMatched = clause['matchKind'] === 'MERGE_WHEN_MATCHED';
        const rows = isMatched ? selectionOf(child(node, 'joinCondition'), range, table, source) : ANY_ROWS;
        const command = text(clause, 'commandType');
        if (command === 'CMD_UPDATE') this.effects.update(table, rows, changesOf(clause, source), manner);
        else if (command === 'CMD_DELETE') this.effects.delete(table, rows, manner);
        else if (command === 'CMD_INSERT')
          this.effects.insert(table, newRowOf(clause, list(clause, 'values'), table, source), manner);
      }
    }
  }

  #copy(node: Node, context: Context): void {
    if (!('relation' in node)) return;
    if (!flag(node, 'is_from')) return this.#read(child(node, 'relation'), context);
    const listed = namesIn(node, 'attlist');
    for (const [table, manner] of this.#tables(
      child(node, 'relation'),
      context,
      listed.map((name) => ({ name })),
    )) {
      const names = listed.length > 0 ? listed : [...table.columns.keys()];
      this.effects.insert(table, new Map(names.map((name) => [name, UNKNOWN])), uncertain(manner));
    }
  }
}

/** The SELECTs whose results a condition compares for equality: directly, or through FROM items and WITH queries. */
function feedersOf(condition: Node, joined: readonly Node[], context: Context): Node[] {
  const sources = new Set(equatedIn(condition));
  const columns = [...sources].map((side) => namesIn(child(side, 'ColumnRef'), 'fields'));
  for (const item of joined)
    if (columns.some((names) => names.length === 1 || names[0] === aliasOf(firstEntry(item)[1]))) sources.add(item);
  for (const source of sources) {
    context.source.budget.spendOn(JSON.stringify(source));
    for (const range of descendants(source, 'RangeVar')) sources.add(queryOf(range, context) ?? source);
  }
  return [...descendants([...sources], 'SelectStmt')];
}
