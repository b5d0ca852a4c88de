/**
 * Typed access to PostgreSQL's raw parse tree, in the JSON form of libpg_query. Only this file casts parts of a tree.
 *
 * A field that can hold several types of node has a wrapper that names the type, as in `{ RangeVar: { … } }`; `Node` is
 * the type of such wrappers. A field with a fixed type holds the node directly. Fields that are false, zero, NULL or
 * an empty list are absent. Test for a field with `!== undefined`, because the compiler does not check the key of `in`.
 */
import type {
  CreateFunctionStmt,
  DoStmt,
  ExplainStmt,
  IntoClause,
  Node,
  ObjectType,
  RangeVar,
  RoleSpec,
  SelectStmt,
} from '@pgsql/types';
import { quote } from '../../runtime/sql-text.ts';

/** Maps the name of each node type to its fields. */
type Nodes = { [Wrapper in Node as keyof Wrapper]: Wrapper[keyof Wrapper] };
type NodeType = keyof Nodes;

/** The node types that a client can send as a statement. */
export type StatementType = Exclude<
  Extract<NodeType, `${string}Stmt`>,
  'RawStmt' | 'ReplicaIdentityStmt' | 'SetOperationStmt' | 'ReturnStmt' | 'PLAssignStmt'
>;

/** A node with the name of its type. A test of `name` narrows `node`. */
type Tagged<Type extends NodeType = NodeType> = {
  [Name in Type]: { readonly name: Name; readonly node: Nodes[Name] };
}[Type];
export type StatementNode = Tagged<StatementType>;

/** Any object in a parse tree. `name` is its node type, or undefined for a list, a wrapper or an untagged node. */
export type Subtree = Tagged | { readonly name: undefined; readonly node: object };

/** Returns the node in a wrapper, or undefined if the node has another type. */
export function unwrap<Type extends NodeType>(wrapper: Node | undefined, type: Type): Nodes[Type] | undefined {
  return (wrapper as Partial<Nodes> | undefined)?.[type];
}

/** Returns the nodes of one type in a list. */
export function unwrapAll<Type extends NodeType>(list: readonly Node[] | undefined, type: Type): Nodes[Type][] {
  return (list ?? []).map((wrapper) => unwrap(wrapper, type)).filter((node) => node !== undefined);
}

/** Returns the node in a wrapper together with its type. `name` is undefined if there is no node. */
export function tagged(wrapper: Node | undefined): Subtree {
  const [name, node = {}] = Object.entries<object>(wrapper ?? {}).at(0) ?? [];
  return { name, node } as Subtree;
}

/** Unwraps a statement, and returns its type name and node. Use this only for fields that always hold a statement. */
export const statementIn = (wrapper: Node | undefined): StatementNode => tagged(wrapper) as StatementNode;

export const isStatement = (subtree: Subtree): subtree is StatementNode => subtree.name?.endsWith('Stmt') === true;

/** Like `values.includes(value)`, but the compiler rejects list entries that are outside the type of `value`. */
export const isOneOf = <Value>(value: Value, values: readonly NoInfer<Value>[]): boolean => values.includes(value);

type KeysOf<Union> = Union extends unknown ? keyof Union : never;
type ValuesOf<Union, Key> = Union extends unknown ? Union[Key & keyof Union] : never;
type StatementFields = { readonly [Key in KeysOf<Nodes[StatementType]>]?: ValuesOf<Nodes[StatementType], Key> };

/** Gives access to fields that many statement types share, such as `relation`. Other types leave them undefined. */
export const fieldsOf = ({ node }: StatementNode): StatementFields => node;

/** A table with a rule for every statement type. A rule is a result, or a function that computes the result. */
export type StatementRules<Result> = { readonly [Type in StatementType]: Result | ((node: Nodes[Type]) => Result) };

/** Returns the result of the statement's rule, or undefined if the table has no rule for its type. */
export function applyRule<Result>(
  rules: Partial<StatementRules<Result>>,
  { name, node }: StatementNode,
): Result | undefined {
  const rule: unknown = rules[name];
  return typeof rule === 'function' ? (rule as (node: object) => Result)(node) : (rule as Result | undefined);
}

// ---- Traversal

const isObject = (value: unknown): value is object => typeof value === 'object' && value !== null;

/** Yields all nodes, wrappers and lists of a tree, parents first. */
export function* objectsIn(root: object | undefined): Generator<object> {
  // Recursion would overflow the stack: an expression with thousands of terms has as many levels.
  const pending = [root];
  for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
    yield next;
    for (const value of Object.values(next).reverse()) if (isObject(value)) pending.push(value);
  }
}

/**
 * Yields the nodes of one type at any depth, parents first. Only nodes in a wrapper, such as `{ RangeVar: … }`, are
 * found. A field with a fixed type, such as `InsertStmt.relation`, has no wrapper.
 */
export function* descendants<Type extends NodeType>(root: object | undefined, type: Type): Generator<Nodes[Type]> {
  for (const next of objectsIn(root)) {
    const node = unwrap(next as Node, type);
    if (node !== undefined) yield node;
  }
}

/** Whether a tree has a node of any of these types. Only nodes in a wrapper, such as `{ RangeVar: … }`, count. */
export const contains = (root: object | undefined, ...types: readonly NodeType[]): boolean =>
  types.some((type) => descendants(root, type).next().done !== true);

/** The node types of some fields for which the JSON tree does not name the type. */
const FIELD_TYPES: ReadonlyMap<string, NodeType> = new Map<keyof StatementFields, NodeType>([
  ['funccall', 'FuncCall'],
  ['intoClause', 'IntoClause'],
  ['withClause', 'WithClause'],
  ['larg', 'SelectStmt'],
  ['rarg', 'SelectStmt'],
]);

/** Returns the objects directly below a node, a wrapper or a list. */
export function childrenOf(parent: Subtree): Subtree[] {
  const children: Subtree[] = [];
  // FIELD_TYPES applies only to statements. A join also has the fields `larg` and `rarg`, but they are not SELECTs.
  const fieldTypes = isStatement(parent) ? FIELD_TYPES : undefined;
  for (const key of Object.keys(parent.node)) {
    const node = (parent.node as Record<string, unknown>)[key];
    if (!isObject(node)) continue;
    const isTypeName = key[0] >= 'A' && key[0] <= 'Z';
    children.push({ name: isTypeName ? key : fieldTypes?.get(key), node } as Subtree);
  }
  return children;
}

/** Yields every reference to a role in a parse tree. */
export function* rolesIn(root: object): Generator<RoleSpec> {
  for (const role of objectsIn(root) as Iterable<RoleSpec>) if (role.roletype !== undefined) yield role;
}

/** Returns the numbers and strings in a tree as text, including the parts of names. */
export function scalarsIn(root: object): string[] {
  const constants = [...descendants(root, 'A_Const')].map(
    ({ ival, fval, sval }) => ival?.ival ?? fval?.fval ?? sval?.sval,
  );
  const names = [...descendants(root, 'String')].map(({ sval }) => sval);
  return [...constants, ...names].map((value) => String(value ?? ''));
}

// ---- Names and clauses that several statements have

/** Returns the text of a String node. Any other node, such as the `*` of `t.*`, gives an empty string. */
export const stringOf = (wrapper: Node | undefined): string => unwrap(wrapper, 'String')?.sval ?? '';

/** Returns the parts of a qualified name, or the names in a list. */
export const stringsOf = (list: readonly Node[] = []): string[] => list.map(stringOf);

/** Returns the parts of the qualified name of the object in DROP, ALTER, COMMENT or GRANT. */
export const objectName = (object: Node | undefined): string[] =>
  stringsOf(
    unwrap(object, 'List')?.items ?? unwrap(object, 'ObjectWithArgs')?.objname ?? unwrap(object, 'TypeName')?.names,
  );

/** Returns the type of the object in DROP, ALTER, COMMENT or GRANT. */
export function objectTypeOf(statement: StatementNode): ObjectType | undefined {
  const { objtype, objectType, removeType, renameType } = fieldsOf(statement);
  return objtype ?? objectType ?? removeType ?? renameType;
}

/** Returns the name of a relation as SQL, with its schema if the statement gives one. */
export const quotedName = ({ schemaname = '', relname = '' }: RangeVar = {}): string =>
  [schemaname, relname].filter(Boolean).map(quote).join('.');

/** Whether EXPLAIN has the option ANALYZE, with any value. */
export const hasAnalyze = ({ options }: ExplainStmt): boolean =>
  unwrapAll(options, 'DefElem').some(({ defname }) => defname === 'analyze');

/** Returns the INTO clause of a SELECT. A set operation has the clause in its leftmost branch. */
export function intoClause(select: SelectStmt): IntoClause | undefined {
  let leftmost = select;
  while (leftmost.larg !== undefined) leftmost = leftmost.larg;
  return leftmost.intoClause;
}

/** Returns the source code and language of DO or CREATE FUNCTION. `body` is undefined unless it is a string. */
export function bodyIn(node: DoStmt & CreateFunctionStmt): {
  readonly body: string | undefined;
  readonly language: string;
} {
  const options = unwrapAll(node.args ?? node.options, 'DefElem');
  const [body, language = 'plpgsql'] = ['as', 'language'].map((name) => {
    const option = options.find(({ defname }) => defname === name);
    return [...descendants(option, 'String')].map(({ sval = '' }) => sval).at(0);
  });
  return { body, language };
}
