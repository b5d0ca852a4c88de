import type { IntoClause } from '@pgsql/types';
import { parse, tokens } from '../text/parser.ts';
import { nameEnd, Source } from '../text/source.ts';
import { intoClause, isOneOf, statementIn, type StatementNode } from '../text/tree.ts';

/**
 * Rewrites a statement that fills a relation from a query to use WITH NO DATA. Other nodes run this form, and receive
 * the rows through replication. Other statements are returned unchanged.
 */
export function withoutRows(statement: string): string {
  // A cheap test avoids parsing most statements.
  if (!/\b(?:as|into|refresh)\b/i.test(statement)) return statement;
  const only = parse(statement)?.at(0);
  if (only === undefined || !mayFill(only)) return statement;
  return rewrite(only, new Source(statement, tokens(statement))) ?? statement;
}

/** Tokenizing takes several times as long as parsing, so it is skipped for statements such as CREATE VIEW. */
const mayFill = ({ name }: StatementNode): boolean =>
  isOneOf(name, ['CreateTableAsStmt', 'SelectStmt', 'RefreshMatViewStmt', 'ExplainStmt']);

function rewrite({ name, node }: StatementNode, source: Source): string | undefined {
  switch (name) {
    case 'CreateTableAsStmt':
      return node.into?.skipData ? undefined : withNoData(source);
    case 'SelectStmt': {
      const into = intoClause(node);
      return into === undefined ? undefined : createInstead(into, source);
    }
    case 'RefreshMatViewStmt': {
      const name = source.is(3, 'concurrently') ? 4 : 3;
      return `REFRESH MATERIALIZED VIEW ${source.between(name, nameEnd(source, name))} WITH NO DATA`;
    }
    case 'ExplainStmt': {
      // EXPLAIN is dropped in any case, because it would keep the event triggers from setting up the new table.
      const [inner, rest] = [statementIn(node.query), source.from(explained(source))];
      return inner.name === 'CreateTableAsStmt' ? withNoData(rest) : rewrite(inner, rest);
    }
    default:
      return undefined;
  }
}

/** Returns the index of the first token after EXPLAIN and its options. */
function explained(source: Source): number {
  let at = 1;
  if (source.is(1, '(') && !source.is(2, 'select', 'with', 'values', 'table', '(')) {
    while (!source.is(at, ')')) at++;
    return at + 1;
  }
  while (source.is(at, 'analyze', 'analyse', 'verbose')) at++;
  return at;
}

function withNoData(source: Source): string {
  let end = source.tokens.length;
  if (source.is(end - 1, ';')) end--;
  if (source.is(end - 2, 'with') && source.is(end - 1, 'data')) end -= 2;
  else if (source.is(end - 3, 'with') && source.is(end - 2, 'no') && source.is(end - 1, 'data')) end -= 3;
  return `${source.between(0, end)} WITH NO DATA`;
}

/** Rewrites SELECT INTO as CREATE TABLE AS, because only the latter accepts WITH NO DATA. */
function createInstead(into: IntoClause, source: Source): string {
  const { location, relpersistence } = into.rel ?? {};
  const name = source.tokens.findIndex(({ start }) => start === location);
  let keyword = name - 1;
  while (!source.is(keyword, 'into')) keyword--;
  const end = nameEnd(source, name);
  const unlogged = relpersistence === 'u' ? 'UNLOGGED ' : '';
  const query = `${source.between(0, keyword)} ${withNoData(source.from(end))}`;
  return `CREATE ${unlogged}TABLE ${source.between(name, end)} AS ${query}`;
}
