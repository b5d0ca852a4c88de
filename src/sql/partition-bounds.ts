import { plainLiteral } from '../runtime/sql-text.ts';
import { TRUNCATE, type StatementKind } from './kinds.ts';
import { child, descendants, scan, type RawStatement } from './parser.ts';
import { executeNested, perform } from './perform.ts';
import { charactersOf } from './source.ts';

/**
 * PostgreSQL computes the bounds of a partition once, when it is made. Bounds such as `current_date + 1` would be
 * others on each node, so the other nodes are given the values that the origin has come to.
 */

const COMPUTED = /"(FuncCall|SQLValueFunction)"|"sval":"[^"]*\b(now|today|tomorrow|yesterday)\b/i;

const TAGS: Readonly<Partial<Record<string, string>>> = {
  CreateStmt: 'CREATE TABLE',
  CreateForeignTableStmt: 'CREATE FOREIGN TABLE',
  AlterTableStmt: 'ALTER TABLE',
};

export function hasComputedBound({ name, node }: RawStatement): boolean {
  if (TAGS[name] === undefined) return false;
  const attached = [...descendants(node['cmds'], 'PartitionCmd')].map((command) => command['bound']);
  return COMPUTED.test(JSON.stringify([node['partbound'], child(node, 'base')['partbound'], attached]));
}

/** Run inside a function, a statement is told to the other nodes when it is done, and its bounds are known. */
export function toldAfterwards({ name }: RawStatement, text: string): StatementKind {
  const sql = perform(executeNested(plainLiteral(`/* pgmm */${text}`)));
  return { ...TRUNCATE, instead: { sql, tag: TAGS[name] ?? '', own: { before: 0, length: charactersOf(text) } } };
}

/** The statement with another clause FOR VALUES. */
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
