import { plainLiteral } from '../../runtime/sql-text.ts';
import { TRUNCATE, type StatementKind } from '../kinds.ts';
import { scan, type RawStatement } from '../text/parser.ts';
import { executeNested, perform } from '../perform.ts';
import { charactersOf } from '../text/source.ts';
import { contains, descendants, fieldsOf, scalarsIn, type StatementNode, type StatementType } from '../text/tree.ts';

const RELATIVE_TIME = /\b(now|today|tomorrow|yesterday)\b/i;

const TAGS: Readonly<Partial<Record<StatementType, string>>> = {
  CreateStmt: 'CREATE TABLE',
  CreateForeignTableStmt: 'CREATE FOREIGN TABLE',
  AlterTableStmt: 'ALTER TABLE',
};

/**
 * Whether a statement gives a partition a bound such as `current_date + 1`. PostgreSQL evaluates a bound once, and each
 * node could get a different value, so the other nodes receive the value that the origin computed.
 */
export function hasComputedBound(statement: StatementNode): boolean {
  if (TAGS[statement.name] === undefined) return false;
  const { partbound, base, cmds } = fieldsOf(statement);
  const bounds = [partbound, base?.partbound, ...[...descendants(cmds, 'PartitionCmd')].map(({ bound }) => bound)];
  return (
    contains(bounds, 'FuncCall', 'SQLValueFunction') || scalarsIn(bounds).some((value) => RELATIVE_TIME.test(value))
  );
}

/**
 * Rewrites a statement to run inside a function. Unlike a top-level statement, a nested one is sent to the other nodes
 * by event triggers after it has run. By then its partition bounds have been computed.
 */
export function asNestedStatement({ name }: RawStatement, text: string): StatementKind {
  const sql = perform(executeNested(plainLiteral(`/* pgmm */${text}`)));
  return { ...TRUNCATE, instead: { sql, tag: TAGS[name] ?? '', own: { before: 0, length: charactersOf(text) } } };
}

/** Replaces the FOR VALUES clause of a statement. */
export function withBound(statement: string, bound: string): string {
  const tokens = scan(statement);
  const word = (at: number): string | undefined => tokens.at(at)?.text.toLowerCase();
  const first = tokens.findIndex((_, at) => word(at) === 'for' && word(at + 1) === 'values');
  let last = first;
  for (let depth = 0; last < tokens.length - 1; last++) {
    if (word(last) === '(') depth += 1;
    if (word(last) === ')' && --depth === 0 && word(last + 1) !== 'to') break;
  }
  return statement.slice(0, tokens[first].start) + bound + statement.slice(tokens[last].end);
}
