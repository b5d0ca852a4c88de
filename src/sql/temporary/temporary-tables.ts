import type { CreateStmt, OnCommitAction, RangeVar } from '@pgsql/types';
import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import { TEMPORARY_DDL, WRITE } from '../kinds.ts';
import type { StatementKind } from '../kinds.ts';
import { parse, tokens } from '../text/parser.ts';
import { executeNested, perform } from '../perform.ts';
import { charactersOf, nameEnd, Source } from '../text/source.ts';
import { mayAddLocking } from './temporary-scopes.ts';
import {
  contains,
  descendants,
  fieldsOf,
  intoClause,
  objectName,
  quotedName,
  stringsOf,
  unwrapAll,
  type StatementNode,
} from '../text/tree.ts';

const AT_COMMIT: Readonly<Partial<Record<OnCommitAction, string>>> = {
  ONCOMMIT_DROP: 'drop',
  ONCOMMIT_DELETE_ROWS: 'empty',
};

/** The command tag for a table that is filled by a query. The server supplies the row count that follows the tag. */
const COUNTED = 'SELECT';

/**
 * Rewrites the creation of a temporary table, view or sequence as a function call that emulates the object, for example
 * with an unlogged table (catalog/sql/temporary/tables.sql). PostgreSQL could not prepare a transaction that used a
 * true temporary relation. Returns undefined for other statements.
 */
export function temporaryRelation(statement: string): StatementKind | undefined {
  const only = parse(statement)?.at(0);
  if (only === undefined) return undefined;
  const { name, node } = only;
  const relation = createdRelation(only) ?? {};
  if (needsNativeTemporary(only, relation)) return TEMPORARY_DDL;
  const source = new Source(statement, tokens(statement));
  switch (name) {
    case 'CreateStmt': {
      // Do not rewrite a partitioned table or a partition. The rewrite creates an unlogged table, and from PostgreSQL
      // 18 on, a partitioned table cannot be unlogged.
      if (node.partspec || node.partbound) return TEMPORARY_DDL;
      const rest = afterName(relation, source);
      const clause = node.oncommit;
      const at = rest.tokens.findLastIndex((_, i) => rest.is(i, 'on') && rest.is(i + 1, 'commit'));
      const rewritten = table(
        relation,
        node.if_not_exists ?? false,
        withoutClause(rest, clause, at),
        clause,
        'CREATE TABLE',
        { mayLock: mayAddLocking(only) },
      );
      return node.inhRelations ? withInheritance(rewritten, node, rest) : rewritten;
    }
    case 'CreateTableAsStmt': {
      const rest = afterName(relation, source);
      const clause = node.into?.onCommit;
      // Take the first match, because ON COMMIT precedes the query.
      const at = rest.tokens.findIndex((_, i) => rest.is(i, 'on') && rest.is(i + 1, 'commit'));
      const tag = node.into?.skipData ? 'CREATE TABLE AS' : COUNTED;
      return table(relation, node.if_not_exists ?? false, withoutClause(rest, clause, at), clause, tag);
    }
    case 'SelectStmt': {
      if (intoClause(node) === undefined) return undefined;
      const start = startOf(relation, source);
      let keyword = start - 1;
      while (!source.is(keyword, 'into')) keyword--;
      const own = { words: source.without(keyword, nameEnd(source, start)), before: source.before(0) };
      return table(relation, false, own, undefined, COUNTED, { as: 'AS ' });
    }
    case 'ViewStmt': {
      const view = source.tokens.findIndex((_, i) => source.is(i, 'view'));
      const kind = source.is(view - 1, 'recursive') ? 'RECURSIVE VIEW' : 'VIEW';
      const rest = afterName(relation, source);
      return rewriteCreate('view', relation, [String(node.replace ?? false), kind], withoutClause(rest), 'CREATE VIEW');
    }
    case 'CreateSeqStmt': {
      const rest = afterName(relation, source);
      const ifNotExists = String(node.if_not_exists ?? false);
      return rewriteCreate('sequence', relation, [ifNotExists], withoutClause(rest), 'CREATE SEQUENCE');
    }
    default:
      return undefined;
  }
}

/**
 * Whether the creation of a temporary relation must reach PostgreSQL without being rewritten. There are two cases:
 *
 * - It combines UNLOGGED with pg_temp, an error that PostgreSQL should report.
 * - It has parameters, which the dynamic SQL of the rewrite could not see.
 */
function needsNativeTemporary({ name, node }: StatementNode, created: RangeVar): boolean {
  return (name !== 'ViewStmt' && created.relpersistence === 'u') || contains(node, 'ParamRef');
}

/**
 * Handles CREATE TEMP TABLE … INHERITS. The proxy normally emulates a temporary table with an unlogged table, but other
 * sessions would see such a table's rows through a permanent parent. The returned SQL therefore creates a true
 * temporary table, unless all parents are emulated too.
 */
function withInheritance(rewritten: StatementKind, node: CreateStmt, rest: Source): StatementKind {
  if (rewritten.type !== 'write' || rewritten.instead === undefined) return rewritten;
  const parents = unwrapAll(node.inhRelations, 'RangeVar').map(
    (parent) => `pg_catalog.to_regclass(${plainLiteral(quotedName(parent))})`,
  );
  const name = quote(node.relation?.relname ?? '');
  const create = `CREATE TEMPORARY TABLE ${node.if_not_exists ? 'IF NOT EXISTS ' : ''}${name} ${rest.between(0)}`;
  const chosen = `CASE WHEN multimaster.has_other_kind(ARRAY[${parents.join(', ')}])
    THEN ${plainLiteral(create)} ELSE ${plainLiteral(rewritten.instead.sql)} END`;
  return { ...rewritten, instead: { ...rewritten.instead, sql: perform(executeNested(chosen)) } };
}

/** A fragment of the client's statement, and the number of characters before that fragment. */
interface ClientFragment {
  readonly words: string;
  /** The fragment including its ON COMMIT clause. */
  readonly asWritten?: string;
  readonly before: number;
}

const startOf = (relation: RangeVar, source: Source): number =>
  source.tokens.findIndex(({ start }) => start === (relation.location ?? 0));

const afterName = (relation: RangeVar, source: Source): Source =>
  source.from(nameEnd(source, startOf(relation, source)));

/**
 * Removes ON COMMIT from the text after the relation's name. The unlogged table that emulates a temporary table does
 * not accept that clause.
 */
function withoutClause(rest: Source, clause: OnCommitAction = 'ONCOMMIT_NOOP', at = 0): ClientFragment {
  const words = clause === 'ONCOMMIT_NOOP' ? 0 : clause === 'ONCOMMIT_DROP' ? 3 : 4;
  return { words: rest.without(at, at + words), asWritten: rest.between(0), before: rest.before(0) };
}

interface TableOptions {
  /** The text to insert between the table's name and the client's fragment. */
  readonly as?: string;
  /** True if writes to the table may lock permanent rows. */
  readonly mayLock?: boolean;
}

function table(
  relation: RangeVar,
  ifNotExists: boolean,
  own: ClientFragment,
  clause: OnCommitAction | undefined,
  tag: string,
  { as = '', mayLock = false }: TableOptions = {},
): StatementKind {
  const atCommit = (clause && AT_COMMIT[clause]) ?? '';
  const name = relation.relname ?? '';
  return rewriteCreate('table', relation, [String(ifNotExists), atCommit, as, own.asWritten ?? own.words], own, tag, {
    actsAtCommit: atCommit !== '',
    ...(!mayLock && { table: name }),
  });
}

function rewriteCreate(
  kind: 'table' | 'view' | 'sequence',
  relation: RangeVar,
  how: readonly string[],
  { words, before }: ClientFragment,
  tag: string,
  temporary = { actsAtCommit: false },
): StatementKind {
  // A temporary relation cannot be in another schema. Pass the statement on for PostgreSQL to report the error.
  if ((relation.schemaname ?? 'pg_temp') !== 'pg_temp') return WRITE;
  const values = [relation.relname ?? '', ...how, words].map(plainLiteral).join(', ');
  const sql = perform(
    `multimaster.create_temporary_${kind}(${values})`,
    tag === COUNTED ? 'perform_counted' : 'perform',
  );
  return {
    type: 'write',
    certain: true,
    copyIn: false,
    instead: { sql, tag, own: { before, length: charactersOf(words) } },
    temporary: { ...temporary, ...(kind === 'view' && { isView: true }) },
  };
}

/** Whether a schema statement creates or changes an object whose name is qualified with pg_temp. */
export function namesTemporarySchema(statement: StatementNode): boolean {
  const { funcname, domainname, typeName, defnames, func, typevar, objects = [], object } = fieldsOf(statement);
  if (typevar?.schemaname === 'pg_temp') return true;
  // In CREATE DOMAIN, `typeName` is not a list of names but the base type.
  const lists = [funcname, domainname, Array.isArray(typeName) ? typeName : [], defnames, func?.objname];
  const names = [...lists.map(stringsOf), ...[...objects, object].map(objectName)];
  return names.some((parts) => parts.length > 1 && parts[0] === 'pg_temp');
}

/** Whether an expression in a tree calls a function in schema pg_temp. No other node can evaluate it. */
export const callsTemporary = (tree: object | undefined): boolean =>
  [...descendants(tree, 'FuncCall')].some((call) => stringsOf(call.funcname).at(-2) === 'pg_temp');

/** Whether a statement creates a relation in the first schema of the search path. */
export function createsInPath(statement: StatementNode): boolean {
  const relation = createdRelation(statement);
  return relation !== undefined && relation.schemaname === undefined;
}

export function createdRelation({ name, node }: StatementNode): RangeVar | undefined {
  switch (name) {
    case 'CreateStmt':
      return node.relation;
    case 'CreateTableAsStmt':
      return node.into?.rel;
    case 'SelectStmt':
      return intoClause(node)?.rel;
    case 'ViewStmt':
      return node.view;
    case 'CreateSeqStmt':
      return node.sequence;
    default:
      return undefined;
  }
}
