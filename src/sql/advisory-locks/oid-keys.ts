// Follows OIDs through a statement and the routines and views that it uses, to find lock keys that come from one.
import type { Alias, CallStmt, DeleteStmt, FuncCall, MergeStmt, Node, SelectStmt } from '@pgsql/types';
import { GrammarFailure, LexicalError } from '../text/grammar.ts';
import { childrenOf, isStatement, stringOf, tagged, unwrap, unwrapAll, type Subtree } from '../text/tree.ts';
import { converted, nameOf, OidScope, oneOf, type OidValue } from './oid-values.ts';
import { RESULT, stepsOf, type Step } from './steps.ts';

interface RoutineSource {
  readonly name: string;
  readonly language: string;
  readonly source: string;
  /** The name and the type of each input parameter. The name may be empty. */
  readonly parameters: readonly (readonly [string, string])[];
  /** The names of the output parameters. */
  readonly outputs: readonly string[];
  readonly returns: string;
}

/** The result of multimaster.routine_sources(). */
export interface Sources {
  readonly routines: readonly RoutineSource[];
  /** The name and the query of each view that uses OIDs. */
  readonly views: readonly (readonly [string, string])[];
  /** The columns of type oid, regclass and the like, in the relations that the sources name. */
  readonly oidColumns: readonly (readonly [relation: string, column: string, type: string])[];
}

/** A bigint key, or one of a pair of integers. */
export type KeyPart = 'whole' | 'first' | 'second';

export interface OidKeys {
  /** Whether a key is certainly computed from an OID. */
  isCertain: boolean;
  /** The parts of keys that may be OIDs. Only the actual key can show that. */
  readonly suspects: Set<KeyPart>;
}

const NO_SOURCES: Sources = { routines: [], views: [], oidColumns: [] };

const LOCK_FUNCTION = /^pg_(?:try_)?advisory_(?:xact_)?lock(?:_shared)?(?:_int[48])?$/;
const ALL_PARTS: readonly KeyPart[] = ['whole', 'first', 'second'];
const MAX_DEPTH = 8;

const parsed = new WeakMap<RoutineSource, Step[]>();

/** Whether source code may use an OID. Without such a word, an analysis would find nothing. */
export const mentionsOid = (source: string): boolean => /\b(?:\w*oid|(?:to_)?reg[a-z]+|\w*relid)\b/i.test(source);

/** Analyzes a client's statement, and the routines called `callers`, which have taken a lock. */
export function findOidKeys(statement: string, sources = NO_SOURCES, callers: readonly string[] = []): OidKeys {
  const analysis = new Analysis(sources);
  const roots = sources.routines.filter(({ name }) => callers.includes(name));
  const own = { name: '', language: 'sql', source: statement, parameters: [], outputs: [], returns: '' };
  for (const routine of [own, ...roots]) analysis.run(routine, [], true);
  return analysis.found;
}

class Analysis {
  readonly found: OidKeys = { isCertain: false, suspects: new Set() };
  readonly sources: Sources;
  #depth = 0;
  /** The results of each routine by its arguments. A routine that calls itself finds an undefined result. */
  readonly #results = new Map<RoutineSource, Map<string, OidValue>>();

  constructor(sources: Sources) {
    this.sources = sources;
  }

  /** Returns a routine's result. Its locks count only with `mayHaveLocked`. */
  run(routine: RoutineSource, passed: readonly OidValue[], mayHaveLocked: boolean): OidValue {
    const results = this.#results.getOrInsert(routine, new Map());
    const key = [mayHaveLocked, ...passed].join();
    if (results.has(key) || this.#depth === MAX_DEPTH) return results.get(key);
    results.set(key, undefined);
    const depth = this.#depth++;
    const result = converted(this.#resultOf(routine, passed, mayHaveLocked), routine.returns);
    this.#depth = depth;
    results.set(key, result);
    return result;
  }

  #resultOf(routine: RoutineSource, passed: readonly OidValue[], mayHaveLocked: boolean): OidValue {
    try {
      if (routine.language === 'sql' || routine.language === 'plpgsql')
        return new OidFlow(this, mayHaveLocked).run(routine, passed);
    } catch (error) {
      // Such a body cannot run, or is nested too deeply to be examined.
      if (!(error instanceof LexicalError || error instanceof GrammarFailure || error instanceof RangeError))
        throw error;
    }
    if (!mentionsOid(routine.source) && passed.every((value) => value === undefined)) return undefined;
    if (mayHaveLocked && routine.source.includes('advisory_')) this.suspect(ALL_PARTS);
    return 'possible';
  }

  suspect(parts: readonly KeyPart[]): void {
    for (const part of parts) this.found.suspects.add(part);
  }
}

/** The name and the value of a column in the result of a query. */
type Column = readonly [name: string, value: OidValue];

/** One pass through a routine's body, in the order of its text. */
class OidFlow {
  readonly #analysis: Analysis;
  readonly #mayHaveLocked: boolean;
  readonly #scope: OidScope;
  /** The names of all columns that may be OIDs, for the references that are not resolved. */
  readonly #oidColumns: Set<string>;
  readonly #types = new Map<string, string>();
  /** The columns of the views and WITH queries. */
  readonly #relations = new Map<string, Column[]>();
  readonly #results: OidValue[] = [];

  constructor(analysis: Analysis, mayHaveLocked: boolean) {
    this.#analysis = analysis;
    this.#mayHaveLocked = mayHaveLocked;
    this.#oidColumns = new Set(analysis.sources.oidColumns.map(([, column]) => column));
    this.#scope = new OidScope(this.#oidColumns, (call, values) => this.#call(call, values));
  }

  run(routine: RoutineSource, passed: readonly OidValue[]): OidValue {
    const { name, language, source, parameters, outputs } = routine;
    const { values } = this.#scope;
    for (const [at, [parameter, type]] of parameters.entries()) {
      const value = converted(type === 'oid' ? 'number' : passed.at(at), type);
      for (const one of [parameter, `${name}.${parameter}`, `$${at + 1}`]) values.set(one, value);
    }
    for (const step of parsed.getOrInsertComputed(routine, () => stepsOf(source, language))) this.#step(step);
    return oneOf([...this.#results, ...outputs.map((output) => values.get(output))]);
  }

  #step({ query, isDynamic, targets, declares }: Step): void {
    const { values, texts } = this.#scope;
    const expressions = columnsOf(query?.node).map(([, expression]) => expression);
    const own = this.#query(query?.node);
    const columns = isDynamic === true ? this.#execute(expressions[0], own.slice(1)) : own;
    if (declares !== undefined) this.#types.set(targets[0], declares);
    for (const [at, target] of targets.entries()) {
      const value = columns.at(at)?.[1];
      if (target === RESULT) {
        if (columns.length > 0) this.#results.push(oneOf(columns.map(([, one]) => one)));
        continue;
      }
      // The variable keeps its former value if this assignment is in a branch that is not taken.
      const former = declares === undefined && values.get(target) !== undefined ? 'possible' : undefined;
      if (isDynamic !== true && at < expressions.length) texts.set(target, this.#scope.textOf(expressions[at]));
      else texts.delete(target);
      values.set(target, converted(value, this.#types.get(target) ?? 'text') ?? former);
      if (targets.length === 1) for (const [name, one] of columns) values.set(`${target}.${name}`, one);
    }
  }

  /** Analyzes a dynamic command, and returns its columns. */
  #execute(command: Node | undefined, using: readonly Column[]): Column[] {
    const { values } = this.#scope;
    const text = this.#scope.textOf(command);
    const outer = using.map((_, at) => values.get(`$${at + 1}`));
    using.forEach(([, value], at) => values.set(`$${at + 1}`, value));
    const steps = stepsOf(text, 'sql');
    const columns = steps.map(({ query }) => this.#query(query?.node)).at(-1);
    outer.forEach((value, at) => values.set(`$${at + 1}`, value));
    if (columns !== undefined) return columns;
    const mayUseOid = mentionsOid(text) || [this.#scope.valueOf(command), ...using.map(([, one]) => one)].some(Boolean);
    if (mayUseOid && this.#mayHaveLocked && text.includes('advisory_')) this.#analysis.suspect(ALL_PARTS);
    return [];
  }

  /** Examines the calls of a query and of its subqueries, and returns its columns. */
  #query(query: object = {}): Column[] {
    const scope = this.#scope;
    const { withClause, larg, rarg, ...rest } = query as SelectStmt & DeleteStmt & MergeStmt & CallStmt;
    const { fromClause = [], usingClause = [], sourceRelation, funccall } = rest;
    const outer = scope.columns;
    scope.columns = new Map(outer);
    for (const { ctename = '', ctequery, aliascolnames } of unwrapAll(withClause?.ctes, 'CommonTableExpr'))
      this.#relations.set(ctename, renamed(this.#query(tagged(ctequery).node), aliascolnames));
    for (const item of [...fromClause, ...usingClause, sourceRelation]) this.#addToScope(item);
    if (funccall !== undefined) this.#call(funccall);
    this.#examine({ name: undefined, node: rest });
    const columns =
      larg === undefined
        ? columnsOf(query).map(([name, expression]): Column => [name, scope.valueOf(expression)])
        : united(this.#query(larg), this.#query(rarg));
    scope.columns = outer;
    return columns;
  }

  #examine(tree: Subtree): void {
    for (const child of childrenOf(tree)) {
      if (child.name === 'FuncCall') this.#call(child.node);
      if (isStatement(child)) this.#query(child.node);
      else if (child.name !== 'RangeSubselect') this.#examine(child);
    }
  }

  /** Adds the columns of an item in FROM to the scope. */
  #addToScope(item: Node | undefined): void {
    const { name, node } = tagged(item);
    const add = (columns: readonly Column[], alias: Alias | undefined, relation = ''): void => {
      for (const [column, value] of renamed(columns, alias?.colnames)) {
        this.#scope.columns.set(column, value).set(`${alias?.aliasname ?? relation}.${column}`, value);
        if (value !== undefined) this.#oidColumns.add(column);
      }
    };
    if (name === 'JoinExpr') for (const side of [node.larg, node.rarg]) this.#addToScope(side);
    else if (name === 'RangeVar') add(this.#relation(node.relname ?? ''), node.alias, node.relname);
    else if (name === 'RangeSubselect') add(this.#query(tagged(node.subquery).node), node.alias);
    else if (name === 'RangeFunction') {
      const call = unwrap(node.functions?.at(0), 'List')?.items?.at(0);
      const outputs = this.#routinesOf(unwrap(call, 'FuncCall')).flatMap((routine) => routine.outputs);
      const value = this.#scope.valueOf(call);
      const names = outputs.length > 0 ? outputs : [node.alias?.aliasname ?? labelOf(call)];
      add(
        names.map((column) => [column, value]),
        node.alias,
        labelOf(call),
      );
    }
  }

  /** Returns the columns of a view or WITH query, or those of a table that have OIDs. */
  #relation(name: string): Column[] {
    const known = this.#relations.get(name);
    if (known !== undefined) return known;
    const { views, oidColumns } = this.#analysis.sources;
    const view = views.find(([one]) => one === name)?.[1];
    if (view === undefined)
      return oidColumns.flatMap(([table, column, type]): Column[] =>
        table === name && column !== 'oid' ? [[column, converted('possible', type)]] : [],
      );
    this.#relations.set(name, []);
    const columns = this.#query(stepsOf(view, 'sql').at(0)?.query?.node);
    this.#relations.set(name, columns);
    return columns;
  }

  #routinesOf(call: FuncCall | undefined): RoutineSource[] {
    return this.#analysis.sources.routines.filter(({ name }) => name === nameOf(call));
  }

  /** Examines a call, and returns the result of each routine that it can mean. */
  #call(call: FuncCall, known?: readonly OidValue[]): OidValue[] {
    const args = call.args ?? [];
    const values = known ?? args.map((argument) => this.#scope.valueOf(argument));
    const routines = this.#routinesOf(call);
    if (LOCK_FUNCTION.test(nameOf(call)) || routines.some(({ source }) => LOCK_FUNCTION.test(source))) {
      if (this.#mayHaveLocked) this.#lock(values);
      return [undefined];
    }
    const names = args.map((argument) => unwrap(argument, 'NamedArgExpr')?.name);
    return routines.map((routine) => {
      const passed = routine.parameters.map(([name], at) =>
        names.includes(name) ? values[names.indexOf(name)] : names[at] === undefined ? values.at(at) : undefined,
      );
      // A routine that has taken a lock is on the lock's call stack, unless it is in SQL and was inlined.
      const mayHaveLocked = routine.language === 'sql' || passed.some((value) => value !== undefined);
      return this.#analysis.run(routine, passed, this.#mayHaveLocked && mayHaveLocked);
    });
  }

  #lock(values: readonly OidValue[]): void {
    for (const [at, value] of values.entries())
      if (value === 'possible') this.#analysis.suspect([values.length === 1 ? 'whole' : at === 0 ? 'first' : 'second']);
      else this.#analysis.found.isCertain ||= value !== undefined;
  }
}

/** The fields of any statement that returns rows. */
type Rows = SelectStmt & { readonly returningList?: Node[]; readonly returningClause?: { readonly exprs?: Node[] } };

/** Returns the name and the expression of each column. Of several rows, only the first counts. */
function columnsOf(statement: object = {}): (readonly [string, Node | undefined])[] {
  const query: Rows = statement;
  const row = unwrap(query.valuesLists?.at(0), 'List')?.items;
  if (row !== undefined) return row.map((item, at) => [`column${at + 1}`, item]);
  const list = query.returningClause?.exprs ?? query.returningList ?? query.targetList;
  return unwrapAll(list, 'ResTarget').map(({ name, val }) => [name ?? labelOf(val), val]);
}

const united = (left: readonly Column[], right: readonly Column[]): Column[] =>
  left.map(([name, value], at) => [name, oneOf([value, right.at(at)?.[1]])]);

const renamed = (columns: readonly Column[], names: readonly Node[] = []): Column[] =>
  columns.map(([name, value], at) => [stringOf(names.at(at)) || name, value]);

/** Returns the name that PostgreSQL gives to a column without an alias, in the common cases. */
function labelOf(expression: Node | undefined): string {
  const cast = unwrap(expression, 'TypeCast');
  if (cast !== undefined) return labelOf(cast.arg);
  return stringOf(unwrap(expression, 'ColumnRef')?.fields?.at(-1)) || nameOf(unwrap(expression, 'FuncCall'));
}
