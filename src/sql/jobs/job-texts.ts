// Rewrites the statements of jobs. Callers use analyses.ts, because a text can be long.
import { literal, quote } from '../../runtime/sql-text.ts';
import { scan } from '../text/parser.ts';

/**
 * Turns off CONCURRENTLY in a statement. The key word is replaced by spaces, so positions in the text are unchanged
 * unless the statement has an option list.
 */
export function withoutConcurrently(sql: string): string {
  const tokens = scan(sql);
  const close = tokens.at(1)?.text === '(' ? tokens.find((token) => token.text === ')') : undefined;
  const word = tokens.find(({ text, start }) => text.toLowerCase() === 'concurrently' && start > (close?.start ?? 0));
  const plain =
    word === undefined ? sql : `${sql.slice(0, word.start)}${' '.repeat(word.end - word.start)}${sql.slice(word.end)}`;
  // The appended option overrides any CONCURRENTLY already in the list, because PostgreSQL uses the last value.
  return close === undefined ? plain : `${plain.slice(0, close.start)}, CONCURRENTLY false${plain.slice(close.start)}`;
}

/** Inserts an index name into `CREATE INDEX CONCURRENTLY ON …`. */
export function withIndexName(sql: string, name: string): string {
  const { end } = concurrentlyIn(sql);
  return `${sql.slice(0, end)} ${quote(name)}${sql.slice(end)}`;
}

/**
 * Rewrites CREATE INDEX CONCURRENTLY as a plain CREATE INDEX on another table, to see which name PostgreSQL chooses.
 */
export function onOtherTable(sql: string, table: string): string {
  const { start, end } = concurrentlyIn(sql);
  return withTable(`${sql.slice(0, start)}${sql.slice(end)}`, table);
}

/** Replaces the table name in a CREATE INDEX. */
export function withTable(sql: string, table: string): string {
  const tokens = scan(sql);
  const word = (index: number) => tokens.at(index)?.text.toLowerCase();
  const on = tokens.findIndex((_, index) => word(index) === 'on');
  const first = on + (word(on + 1) === 'only' ? (word(on + 2) === '(' ? 3 : 2) : 1);
  let last = first;
  while (word(last + 1) === '.') last += 2;
  return `${sql.slice(0, tokens[first].start)}${table}${sql.slice(tokens[last].end)}`;
}

function concurrentlyIn(sql: string): { start: number; end: number } {
  const found = scan(sql).find(({ text }) => text.toLowerCase() === 'concurrently');
  if (found === undefined) throw new Error('CREATE INDEX without CONCURRENTLY');
  return found;
}

const STRING_START = /^(?:(?:e|u&)?'|\$)/i;

/** Replaces the LOCATION of a CREATE TABLESPACE with the directory that is configured for this node. */
export function withLocation(statement: string, location: string): string {
  const tokens = scan(statement);
  // The tablespace or its owner may be named "location" too, but only the keyword precedes a string constant.
  const [{ start, end }] = tokens.filter(
    ({ text }, at) => STRING_START.test(text) && tokens[at - 1].text.toLowerCase() === 'location',
  );
  return `${statement.slice(0, start)}${literal(location)}${statement.slice(end)}`;
}
