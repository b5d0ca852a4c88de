import { plainLiteral, quote } from '../runtime/sql-text.ts';
import { OF_SESSION, WRITE } from './kinds.ts';
import type { StatementKind } from './kinds.ts';
import { child, descendants, firstEntry, flag, list, parse, text, tokens } from './parser.ts';
import type { Node, RawStatement } from './parser.ts';
import { executeNested, perform } from './perform.ts';
import { charactersOf, nameEnd, Source } from './source.ts';
import { intoClause } from './without-rows.ts';

const AT_COMMIT: Readonly<Partial<Record<string, string>>> = { ONCOMMIT_DROP: 'drop', ONCOMMIT_DELETE_ROWS: 'empty' };

/** The tag of a table that is filled by a query. The number of rows follows it, which only the server knows. */
const COUNTED = 'SELECT';

/**
 * A statement that makes a temporary table, view or sequence, as catalog/sql/temporary/tables.sql makes it. Undefined
 * for any other.
 */
export function temporaryRelation(statement: string): StatementKind | undefined {
  const only = parse(statement)?.at(0);
  if (only === undefined) return undefined;
  const { name, node } = only;
  if (needsOwnKind(node)) return OF_SESSION;
  const source = new Source(statement, tokens(statement));
  switch (name) {
    case 'CreateStmt': {
      // From 18 on those can't be unlogged.
      if ('partspec' in node || 'partbound' in node) return OF_SESSION;
      const { relation, rest } = named(child(node, 'relation'), source);
      const clause = text(node, 'oncommit');
      const at = rest.tokens.findLastIndex((_, i) => rest.is(i, 'on') && rest.is(i + 1, 'commit'));
      const made = table(
        relation,
        flag(node, 'if_not_exists'),
        withoutClause(rest, clause, at),
        clause,
        'CREATE TABLE',
      );
      return 'inhRelations' in node ? asHeir(made, node, rest) : made;
    }
    case 'CreateTableAsStmt': {
      const into = child(node, 'into');
      const { relation, rest } = named(child(into, 'rel'), source);
      const clause = text(into, 'onCommit');
      // The clause stands before the query.
      const at = rest.tokens.findIndex((_, i) => rest.is(i, 'on') && rest.is(i + 1, 'commit'));
      const tag = flag(into, 'skipData') ? 'CREATE TABLE AS' : COUNTED;
      return table(relation, flag(node, 'if_not_exists'), withoutClause(rest, clause, at), clause, tag);
    }
    case 'SelectStmt': {
      const into = intoClause(node);
      if (into === undefined) return undefined;
      const relation = child(into, 'rel');
      const start = startOf(relation, source);
      let keyword = start - 1;
      while (!source.is(keyword, 'into')) keyword--;
      const own = { words: source.without(keyword, nameEnd(source, start)), before: source.before(0) };
      return table(relation, false, own, '', COUNTED, 'AS ');
    }
    case 'ViewStmt': {
      const view = source.tokens.findIndex((_, i) => source.is(i, 'view'));
      const kind = source.is(view - 1, 'recursive') ? 'RECURSIVE VIEW' : 'VIEW';
      const { relation, rest } = named(child(node, 'view'), source);
      return make('view', relation, [String(flag(node, 'replace')), kind], withoutClause(rest), 'CREATE VIEW');
    }
    case 'CreateSeqStmt': {
      const { relation, rest } = named(child(node, 'sequence'), source);
      const ifNotExists = String(flag(node, 'if_not_exists'));
      return make('sequence', relation, [ifNotExists], withoutClause(rest), 'CREATE SEQUENCE');
    }
    default:
      return undefined;
  }
}

/** EXECUTE would lack the parameters. UNLOGGED in pg_temp is an error, which is left to PostgreSQL. */
function needsOwnKind(node: Node): boolean {
  const into = 'into' in node ? child(node, 'into') : intoClause(node);
  const made = into === undefined ? child(node, 'sequence' in node ? 'sequence' : 'relation') : child(into, 'rel');
  return text(made, 'relpersistence') === 'u' || descendants(node, 'ParamRef').next().done !== true;
}

/** Only PostgreSQL's own kind of temporary table keeps its rows from other sessions that read a permanent parent. */
function asHeir(made: StatementKind, node: Node, rest: Source): StatementKind {
  if (made.type !== 'write' || made.instead === undefined) return made;
  const parents = list(node, 'inhRelations').map((wrapped) => {
    const names = ['schemaname', 'relname'].map((key) => text(child(wrapped, 'RangeVar'), key));
    return `pg_catalog.to_regclass(${plainLiteral(names.filter(Boolean).map(quote).join('.'))})`;
  });
  const name = quote(text(child(node, 'relation'), 'relname'));
  const create = `CREATE TEMPORARY TABLE ${flag(node, 'if_not_exists') ? 'IF NOT EXISTS ' : ''}${name} ${rest.between(0)}`;
  const chosen = `CASE WHEN multimaster.has_other_kind(ARRAY[${parents.join(', ')}])
    THEN ${plainLiteral(create)} ELSE ${plainLiteral(made.instead.sql)} END`;
  return { ...made, instead: { ...made.instead, sql: perform(executeNested(chosen)) } };
}

/** Words of the client's, and the characters before them. */
interface Own {
  readonly words: string;
  /** The same with ON COMMIT. */
  readonly asWritten?: string;
  readonly before: number;
}

const startOf = (relation: Node, source: Source): number =>
  source.tokens.findIndex(({ start }) => start === Number(relation['location'] ?? 0));

const named = (relation: Node, source: Source): { relation: Node; rest: Source } => ({
  relation,
  rest: source.from(nameEnd(source, startOf(relation, source))),
});

/** What stands behind the name but ON COMMIT, which only PostgreSQL's own temporary tables can have. */
function withoutClause(rest: Source, clause = '', at = 0): Own {
  const words = clause === '' || clause === 'ONCOMMIT_NOOP' ? 0 : clause === 'ONCOMMIT_DROP' ? 3 : 4;
  return { words: rest.without(at, at + words), asWritten: rest.between(0), before: rest.before(0) };
}

function table(relation: Node, ifNotExists: boolean, own: Own, clause: string, tag: string, as = ''): StatementKind {
  const atCommit = AT_COMMIT[clause] ?? '';
  return make(
    'table',
    relation,
    [String(ifNotExists), atCommit, as, own.asWritten ?? own.words],
    own,
    tag,
    atCommit !== '',
  );
}

function make(
  kind: 'table' | 'view' | 'sequence',
  relation: Node,
  how: readonly string[],
  { words, before }: Own,
  tag: string,
  actsAtCommit = false,
): StatementKind {
  // PostgreSQL's own error is the answer.
  if (!['', 'pg_temp'].includes(text(relation, 'schemaname'))) return WRITE;
  const values = [text(relation, 'relname'), ...how, words].map(plainLiteral).join(', ');
  const sql = perform(
    `multimaster.create_temporary_${kind}(${values})`,
    tag === COUNTED ? 'perform_counted' : 'perform',
  );
  return {
    type: 'write',
    certain: true,
    copyIn: false,
    instead: { sql, tag, own: { before, length: charactersOf(words) } },
    temporary: { actsAtCommit, ...(kind === 'view' && { isView: true }) },
  };
}

/** The names in a list of the grammar's, or in what it wraps in one way or another. */
export function namesIn(wrapped: Node): string[] {
  const [type, body] = firstEntry(wrapped);
  const names = { List: 'items', ObjectWithArgs: 'objname', TypeName: 'names' }[type];
  return names === undefined ? [] : stringsOf(list(body, names));
}

export const stringsOf = (items: readonly Node[]): string[] => items.map((item) => text(child(item, 'String'), 'sval'));

/** Whether a schema statement makes or changes something in schema pg_temp, by that name. */
export function namesTemporarySchema(node: Node): boolean {
  const made = ['funcname', 'domainname', 'typeName', 'defnames'].map((key) => stringsOf(list(node, key)));
  const changed = [...list(node, 'objects'), child(node, 'object'), { ObjectWithArgs: child(node, 'func') }].map(
    namesIn,
  );
  if (text(child(node, 'typevar'), 'schemaname') === 'pg_temp') return true;
  return [...made, ...changed].some((names) => names.length > 1 && names[0] === 'pg_temp');
}

/** Whether an expression in a tree calls a function in schema pg_temp. No other node can evaluate it. */
export const callsTemporary = (tree: unknown): boolean =>
  [...descendants(tree, 'FuncCall')].some((call) => stringsOf(list(call, 'funcname')).at(-2) === 'pg_temp');

/** Whether a statement creates a relation in the first schema of the search path. */
export function createsInPath({ name, node }: RawStatement): boolean {
  const into = name === 'SelectStmt' ? intoClause(node) : child(node, 'into');
  const key = CREATED[name];
  const made = key === undefined ? child(into ?? {}, 'rel') : child(node, key);
  return text(made, 'relname') !== '' && text(made, 'schemaname') === '';
}

const CREATED: Readonly<Partial<Record<string, string>>> = {
  CreateStmt: 'relation',
  ViewStmt: 'view',
  CreateSeqStmt: 'sequence',
};
