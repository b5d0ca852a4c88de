import type {
  CommonTableExpr,
  CopyStmt,
  DeleteStmt,
  ExplainStmt,
  FuncCall,
  InsertStmt,
  LockClauseStrength,
  LockingClause,
  LockWaitPolicy,
  MergeStmt,
  Node,
  RangeVar,
  ResTarget,
  SelectStmt,
  UpdateStmt,
  WithClause,
} from '@pgsql/types';
import type { Scope, ScopeMode } from '../core/scopes.ts';
import type { RawStatement } from '../text/parser.ts';
import { maintainedTables, mayAddLocking, mayBeTemporary } from '../temporary/temporary-scopes.ts';
import { createdRelation } from '../temporary/temporary-tables.ts';
import {
  bodyIn,
  childrenOf,
  descendants,
  fieldsOf,
  hasAnalyze,
  isStatement,
  stringsOf,
  tagged,
  unwrap,
  unwrapAll,
  type StatementNode,
  type StatementType,
  type Subtree,
} from '../text/tree.ts';
import { changesOf, conflictOf, isLimited, newRowOf, newRowsOf, targetsIn } from './assignments.ts';
import { aliasOf, ANY_ROWS, equatedIn, narrowed, selectionOf } from './conditions.ts';
import { ANY_NAME } from './dynamic-sql.ts';
import { Effects, uncertain } from './effects.ts';
import type { Database, Manner } from './database.ts';
import type { Plan } from './plan.ts';
import { parseBody } from './routines.ts';
import { changesPath, setsPath, type SearchPath } from './search-path.ts';
import { addAnyRead, addTableStatement } from './table-statements.ts';
import type { Table } from './tables.ts';
import { hasAlternatives, UNKNOWN } from './terms.ts';
import type { TermSource, Variable } from './terms.ts';
import { argumentsOf, unshadowed } from './variables.ts';

/**
 * The statements that need no scope. FETCH, SET CONSTRAINTS and COMMIT can lock rows, but the statement that declared
 * the cursor or queued the deferred trigger has already requested those scopes.
 */
const LOCKS_NOTHING = new Set<StatementType>([
  'VariableSetStmt',
  'VariableShowStmt',
  'TransactionStmt',
  'ConstraintsSetStmt',
  'FetchStmt',
  'ClosePortalStmt',
  'NotifyStmt',
  'ListenStmt',
  'UnlistenStmt',
  'PrepareStmt',
  'DeallocateStmt',
]);
const SYSTEM_SCHEMAS = ['pg_catalog', 'information_schema', 'multimaster'];
const MODES: Partial<Record<LockClauseStrength, ScopeMode>> = {
  LCS_FORKEYSHARE: 'key share',
  LCS_FORSHARE: 'share',
  LCS_FORNOKEYUPDATE: 'no key update',
};
const POLICIES: Partial<Record<LockWaitPolicy, Scope['policy']>> = {
  LockWaitSkip: 'skip locked',
  LockWaitError: 'nowait',
};

interface Context {
  readonly source: TermSource;
  readonly manner: Manner;
  /** The WITH queries that are visible. */
  readonly queries: ReadonlyMap<string | undefined, CommonTableExpr>;
  readonly statement: StatementNode['node'];
  /** The routine's variables, including those that `source` omits because a column may hide them. */
  readonly variables: readonly Variable[];
  /** True in the client's first statement, whose names are resolved before anything can change the search path. */
  readonly isFirst: boolean;
}

/**
 * Builds the scope plan for parsed statements. Statements that are too complex or too deeply nested get the scope of
 * the whole database. Throws GrammarFailure.
 */
export function planOf(statements: readonly RawStatement[], database: Database, path?: SearchPath): Plan {
  const walk = (passesValues: boolean, isPathStable: boolean): Plan => {
    const walker = new Walker(database, passesValues, isPathStable);
    const { effects } = walker;
    try {
      walker.run(statements, { path }, true);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      // Without values, a body is walked only once, however often it is called.
      if (effects.hasPassedValues) return walk(false, isPathStable);
      effects.lockWholeDatabase({}, 'too_complex');
    }
    const { plan } = effects;
    return walker.reliesOnStablePath && plan.mayChangePath ? walk(passesValues, false) : plan;
  };
  return walk(true, true);
}

const queryOf = ({ schemaname, relname }: RangeVar, { queries }: Context): CommonTableExpr | undefined =>
  schemaname === undefined ? queries.get(relname) : undefined;

/** Whether sql/sequences/last-value.ts applies to the statement, which must be a client's SELECT. */
const isRedirected = ({ source, statement }: Context): boolean => source.isShape && !('relation' in statement);

/** Whether EXPLAIN executes anything. EXPLAIN EXECUTE evaluates its parameters even without ANALYZE. */
const explainRuns = (explain: ExplainStmt): boolean =>
  unwrap(explain.query, 'ExecuteStmt')?.params !== undefined || hasAnalyze(explain);

/** Walks parse trees, and reports their table operations and function calls to `Effects`. */
class Walker {
  readonly effects: Effects;
  reliesOnStablePath = false;
  readonly #database: Database;
  /** The tables that each SELECT locks with NOWAIT or SKIP LOCKED. */
  readonly #policies = new Map<SelectStmt, Map<Table, Scope['policy']>>();
  readonly #isPathStable: boolean;

  /** Without `isPathStable`, the search path applies only to the names in the client's first statement. */
  constructor(database: Database, passesValues: boolean, isPathStable: boolean) {
    this.#database = database;
    this.#isPathStable = isPathStable;
    this.effects = new Effects(
      database,
      ({ statements }, manner, variables) => this.run(statements, manner, false, variables),
      passesValues,
    );
  }

  run(
    statements: readonly RawStatement[],
    manner: Manner,
    isShape: boolean,
    variables: readonly Variable[] = [],
  ): void {
    const { kindOf, routines } = this.#database;
    const source: TermSource = {
      isShape,
      variables,
      budget: this.effects.budget,
      kindOf,
      isRoutine: (name) => routines.named(name)?.length !== 0,
    };
    for (const statement of statements) {
      const { node } = statement;
      const isFirst = isShape && statement === statements[0];
      const context: Context = { source, manner, queries: new Map(), statement: node, variables, isFirst };
      this.#visit(statement, { ...context, source: this.#sourceIn(node, context) });
    }
  }

  #sourceIn(tree: object, { source, variables }: Context): TermSource {
    return { ...source, variables: unshadowed(variables, tree, this.#database.tables, source.budget) };
  }

  /** Returns the search path for an unqualified name that exists in several schemas. */
  #pathIn({ manner: { path }, isFirst }: Context): SearchPath | undefined {
    this.effects.plan.dependsOnPath = true;
    if (path?.setting === undefined || !(isFirst || this.#isPathStable)) return undefined;
    this.effects.budget.spendOn(path.setting);
    this.reliesOnStablePath ||= !isFirst;
    return path;
  }

  /** Visits a subtree, children first. WITH and locking clauses are handled with the statement that has them. */
  #visit(subtree: Subtree, outer: Context): void {
    if (subtree.name === 'WithClause' || subtree.name === 'LockingClause') return;
    if (isStatement(subtree)) return this.#visitStatement(subtree, outer);
    this.effects.budget.spend(1);
    for (const child of childrenOf(subtree)) this.#visit(child, outer);
    this.#expression(subtree, outer);
  }

  #visitStatement(statement: StatementNode, outer: Context): void {
    const { name, node } = statement;
    this.effects.plan.mayChangePath ||= changesPath(statement);
    if (LOCKS_NOTHING.has(name) || (name === 'ExplainStmt' && !explainRuns(node))) return;
    this.effects.budget.spend(1);
    if (this.#temporary(statement, outer)) return;
    const { withClause } = fieldsOf(statement);
    let context = withClause === undefined ? outer : this.#with(withClause, outer);
    if (name === 'DeclareCursorStmt') context = { ...context, manner: { ...context.manner, isDeferred: true } };
    for (const child of childrenOf(statement)) this.#visit(child, context);
    this.#statement(statement, context);
  }

  /** Handles a schema statement that may concern only temporary tables. Returns false for any other statement. */
  #temporary(statement: StatementNode, context: Context): boolean {
    const maintained = maintainedTables(statement);
    if (maintained !== undefined) return maintained.every((range) => this.#useIfUnknown(range, context.manner));
    const { name, node } = statement;
    if (name !== 'CreateStmt' && name !== 'CreateTableAsStmt') return false;
    const { relpersistence, relname = '' } = createdRelation(statement) ?? {};
    if (relpersistence !== 't' || mayAddLocking(statement)) return false;
    this.effects.plan.createdTables.add(relname);
    this.effects.plan.writes = true;
    if (name === 'CreateStmt')
      for (const operator of descendants(node, 'A_Expr')) this.#operator(operator.name, context.manner);
    else for (const child of childrenOf(statement)) if (child.node !== node.into) this.#visit(child, context);
    return true;
  }

  /** Records the use of a table, and returns true, if the schema lacks it and it may be a temporary table. */
  #useIfUnknown({ schemaname = '', relname = '' }: RangeVar, manner: Manner): boolean {
    if (!mayBeTemporary(schemaname) || this.#database.tables.named(schemaname, relname).length > 0) return false;
    const { plan } = this.effects;
    plan.unknownTables.set(relname, manner.isDeferred === true || plan.unknownTables.get(relname) === true);
    plan.writes = true;
    this.effects.evaluate(this.#database.typeUses, manner);
    return true;
  }

  #with({ ctes, recursive }: WithClause, outer: Context): Context {
    const all = unwrapAll(ctes, 'CommonTableExpr');
    const queries = new Map(outer.queries);
    const context = { ...outer, queries };
    if (recursive) for (const query of all) queries.set(query.ctename, query);
    for (const query of all) {
      this.#visit({ name: 'CommonTableExpr', node: query }, context);
      queries.set(query.ctename, query);
    }
    return context;
  }

  #expression({ name, node }: Subtree, context: Context): void {
    const { manner } = context;
    switch (name) {
      case 'FuncCall':
        return this.#call(node, context);
      case 'ColumnRef':
        return this.#selectFields(stringsOf(node.fields).slice(1), manner);
      case 'A_Indirection':
        return this.#selectFields(stringsOf(node.indirection), manner);
      case 'A_Expr':
        return this.#operator(node.name, manner);
      case 'SubLink':
        return this.#operator(node.operName, manner);
      case 'TypeCast':
        return this.effects.evaluate(this.#database.typeUses, manner);
      case 'RangeVar':
        return this.#read(node, context);
      case 'IntoClause':
        return this.effects.lockWholeDatabase(manner);
      default:
        return;
    }
  }

  #call(call: FuncCall, context: Context): void {
    const { manner, source } = context;
    const { routines, resolver, kinds } = this.#database;
    const [name, schema = ''] = stringsOf(call.funcname).reverse();
    const setsPosition = /^setval(?:_here|_forward)?$/.test(name);
    if (setsPosition || name === 'nextval') this.effects.plan.sequences.addArgument(call, source, manner);
    this.effects.plan.sequences.setsPosition ||= setsPosition;
    const named = routines.named(name, schema);
    if (named === undefined) return this.effects.lockWholeDatabase(manner);
    this.effects.plan.mayChangePath ||= setsPath(call, source.isShape);
    source.budget.spend(named.length);
    const isAmbiguous = schema === '' && named.some((routine) => routine.schema !== named[0].schema);
    for (const routine of isAmbiguous ? resolver.routines(named, this.#pathIn(context)) : named)
      this.effects.call(routine.oid, manner, (body) => argumentsOf(routine, body, call.args ?? [], source, kinds));
  }

  /** Treats each field name as a possible function call, because PostgreSQL accepts `t.f` for `f(t)`. */
  #selectFields(names: readonly string[], manner: Manner): void {
    for (const name of names) {
      const routines = this.#database.routines.named(name) ?? [];
      if (name === ANY_NAME) this.effects.budget.spend(routines.length);
      for (const { oid, takesRow } of routines) if (takesRow) this.effects.call(oid, manner);
    }
  }

  #operator(qualifiedName: readonly Node[] | undefined, manner: Manner): void {
    const name = stringsOf(qualifiedName).at(-1) ?? '=';
    for (const operator of name.includes('BETWEEN') ? ['<', '<=', '>', '>='] : [name])
      for (const oid of this.#database.routines.ofOperator(operator)) this.effects.call(oid, manner);
  }

  #statement(statement: StatementNode, context: Context): void {
    const { name, node } = statement;
    switch (name) {
      case 'SelectStmt':
        for (const clause of unwrapAll(node.lockingClause, 'LockingClause')) this.#lock(node, clause, context);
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
        return this.effects.plan.sequences.inBody(body, context.manner, () => this.#do(language, body, context.manner));
      }
      case 'CallStmt':
      case 'ExplainStmt':
      case 'DeclareCursorStmt':
        return;
      default: {
        const isTopLevel = context.source.isShape && node === context.statement;
        if (!addTableStatement(statement, isTopLevel, this.effects, this.#database))
          this.effects.lockWholeDatabase(context.manner, name === 'ExecuteStmt' ? 'dynamic_sql' : 'schema_change');
      }
    }
  }

  #do(language: string, body: string, manner: Manner): void {
    // This language marks a dynamic query (dynamic-sql.ts). It needs `use`, so that it waits for migrations.
    if (language === 'sql') this.effects.plan.writes = true;
    const statements = parseBody(language, body, this.effects.budget)?.statements;
    if (statements === undefined) this.effects.lockWholeDatabase(manner, 'dynamic_sql');
    else this.run(statements, uncertain(manner), false);
  }

  /**
   * Returns the tables that a name may refer to. If none of them has all columns in `targets`, the cached schema must
   * be out of date, and the statement gets the scope of the whole database.
   */
  #tables(range: RangeVar, context: Context, targets: readonly ResTarget[] = []): [Table, Manner][] {
    const { manner, source } = context;
    const named = this.#database.tables.named(range.schemaname ?? '', range.relname ?? '');
    if (named.length === 0 && this.#useIfUnknown(range, manner)) return [];
    source.budget.spend(named.length);
    const tables = named.length > 1 ? this.#database.resolver.tables(named, this.#pathIn(context)) : named;
    if (!tables.some(({ columns }) => targets.every(({ name = '' }) => columns.has(name))))
      this.effects.lockWholeDatabase(manner);
    if (tables.length === 1) return [[tables[0], manner]];
    return tables.map((table) => [
      table,
      { ...manner, isAmbiguous: true, ...(source.isShape && { target: table.relation.oid }) },
    ]);
  }

  #read(range: RangeVar, context: Context): void {
    const { schemaname: schema = '', relname: name = '' } = range;
    if (schema === ANY_NAME || name === ANY_NAME) return addAnyRead(this.effects, this.#database, context.manner);
    if (queryOf(range, context) !== undefined) return;
    const { tables } = this.#database;
    const isTransition = !context.source.isShape && tables.isTransitionTable(name);
    const isSystem = schema === '' ? name.startsWith('pg_') || isTransition : SYSTEM_SCHEMAS.includes(schema);
    if (isSystem && tables.named(schema, name).length === 0) return;
    for (const [{ relation }, manner] of this.#tables(range, context)) {
      this.effects.evaluate(relation.readUses, manner);
      if (relation.isSequence === true) this.effects.plan.sequences.addRead(relation.oid, isRedirected(context));
    }
  }

  #lock(select: SelectStmt, clause: LockingClause, context: Context): void {
    const only = (clause.lockedRels ?? []).map(aliasOf);
    const mode = (clause.strength && MODES[clause.strength]) ?? 'update';
    const policy = clause.waitPolicy && POLICIES[clause.waitPolicy];
    const items: (Node | undefined)[] = [...(select.fromClause ?? [])];
    for (const item of items) {
      this.effects.budget.spend(items.length + only.length);
      const { name: type, node } = tagged(item);
      if (type === 'JoinExpr') items.push(node.larg, node.rarg);
      else if (type === 'RangeTableSample') items.push(node.relation);
      else if (only.length > 0 && !only.includes(aliasOf(item))) continue;
      else if (type === 'RangeSubselect') {
        const inner = { ...context, manner: uncertain(context.manner) };
        this.#lock(unwrap(node.subquery, 'SelectStmt') ?? {}, { ...clause, lockedRels: [] }, inner);
      } else if (type === 'RangeVar' && queryOf(node, context) === undefined) {
        // The alias of a join hides or renames the columns of its tables.
        const isHidden = items.some((one) => unwrap(one, 'JoinExpr')?.alias !== undefined);
        for (const [table, manner] of this.#tables(node, context)) {
          let rows = isHidden ? ANY_ROWS : selectionOf(select.whereClause, node, table, context.source);
          if (items.length > 1 || isLimited(select) || select !== context.statement) rows = narrowed(rows);
          if (isLimited(select) && [...rows.values.values()].some(hasAlternatives)) rows = { ...rows, fit: 'loose' };
          const waiting = { table: table.root.name, policy };
          this.effects.lock(table, mode, rows, { ...manner, waiting });
          this.#policies.set(
            select,
            (this.#policies.get(select) ?? new Map<Table, Scope['policy']>()).set(table, policy),
          );
        }
      }
    }
  }

  #insert(node: InsertStmt, context: Context): void {
    const targets = [...targetsIn(node.cols), ...targetsIn(node.onConflictClause?.targetList)];
    // The columns of the target table hide no variable in the VALUES list or query.
    const source =
      node === context.statement ? this.#sourceIn([node.withClause, node.selectStmt], context) : context.source;
    for (const [table, manner] of this.#tables(node.relation ?? {}, context, targets)) {
      const { rows, isCertain } = newRowsOf(node, table, source);
      const conflict = conflictOf(node, table, context.source);
      for (const row of rows) this.effects.insert(table, row, isCertain ? manner : uncertain(manner), conflict);
    }
  }

  #modify(node: UpdateStmt & DeleteStmt, context: Context): void {
    const { relation: range = {}, whereClause: condition, targetList } = node;
    const joined = node.fromClause ?? node.usingClause ?? [];
    const feeders = feedersOf(condition, joined, context);
    for (const [table, outer] of this.#tables(range, context, targetsIn(targetList))) {
      const selected = selectionOf(condition, range, table, context.source);
      const rows = joined.length > 0 ? narrowed(selected) : selected;
      // In `UPDATE … WHERE id IN (SELECT … FOR UPDATE SKIP LOCKED)`, the subquery has already locked the rows. The
      // outer statement therefore inherits its SKIP LOCKED or NOWAIT.
      const policy = feeders.map((select) => this.#policies.get(select)?.get(table)).find((one) => one !== undefined);
      const manner = { ...outer, waiting: { table: table.root.name, policy } };
      if (targetList !== undefined) this.effects.update(table, rows, changesOf(targetList, context.source), manner);
      else this.effects.delete(table, rows, manner);
    }
  }

  #merge(node: MergeStmt, context: Context): void {
    const range = node.relation ?? {};
    const { source } = context;
    for (const clause of unwrapAll(node.mergeWhenClauses, 'MergeWhenClause')) {
      for (const [table, outer] of this.#tables(range, context, targetsIn(clause.targetList))) {
        const manner = uncertain(outer);
        const isMatched = clause.matchKind === 'MERGE_WHEN_MATCHED';
        const rows = isMatched ? selectionOf(node.joinCondition, range, table, source) : ANY_ROWS;
        const command = clause.commandType;
        if (command === 'CMD_UPDATE') this.effects.update(table, rows, changesOf(clause.targetList, source), manner);
        else if (command === 'CMD_DELETE') this.effects.delete(table, rows, manner);
        else if (command === 'CMD_INSERT')
          this.effects.insert(table, newRowOf(clause, clause.values ?? [], table, source), manner);
      }
    }
  }

  #copy(node: CopyStmt, context: Context): void {
    if (node.relation === undefined) return;
    if (!node.is_from) return this.#read(node.relation, context);
    const listed = stringsOf(node.attlist);
    const targets = listed.map((name): ResTarget => ({ name }));
    for (const [table, manner] of this.#tables(node.relation, context, targets)) {
      const names = listed.length > 0 ? listed : [...table.columns.keys()];
      this.effects.insert(table, new Map(names.map((name) => [name, UNKNOWN])), uncertain(manner));
    }
  }
}

/**
 * Returns the subqueries that choose the rows of an UPDATE or DELETE, as in `WHERE id IN (SELECT …)`. That includes
 * FROM items and WITH queries that the condition joins with `=`.
 */
function feedersOf(condition: Node | undefined, joined: readonly Node[], context: Context): SelectStmt[] {
  const sides = equatedIn(condition);
  const sources = new Set<Node | CommonTableExpr>(sides);
  const columns = unwrapAll(sides, 'ColumnRef').map(({ fields }) => stringsOf(fields));
  for (const item of joined)
    if (columns.some((names) => names.length === 1 || names[0] === aliasOf(item))) sources.add(item);
  for (const source of sources) {
    context.source.budget.spendOn(JSON.stringify(source));
    for (const range of descendants(source, 'RangeVar')) sources.add(queryOf(range, context) ?? source);
  }
  return [...descendants([...sources], 'SelectStmt')];
}
