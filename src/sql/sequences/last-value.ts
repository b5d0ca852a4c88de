import type { RangeVar } from '@pgsql/types';
import type { Charset } from '../text/grammar.ts';
import { parseBytes } from '../text/parser.ts';
import { descendants, stringOf } from '../text/tree.ts';
import { Words } from '../text/words.ts';

/**
 * Lists each sequence as `schema.name`, and also as `.name` unless another kind of relation has that name. Each entry
 * is between null characters. A string is cheap to pass to workers, even with many sequences.
 */
export type SequenceNames = string;

const SYSTEM_COLUMN = /^(?:tableoid|ctid|[xc]m(?:in|ax))$/;

const positionOf = (sequence: string): string =>
  `(SELECT p.last_value, s.log_cnt, p.is_called FROM ${sequence} s, ` +
  'multimaster.cluster_position(s.tableoid, s.last_value, s.is_called) p)';

/**
 * Redirects a SELECT's reads of sequences and of pg_sequences to the positions of the whole cluster
 * (catalog/sql/sequences/last-value.sql). Returns undefined if it has no such read.
 */
export function withClusterPositions(
  query: Buffer,
  charset: Charset,
  isSequence: (schema: string, name: string) => boolean,
): string | undefined {
  const parsed = parseBytes(query, charset);
  if (parsed?.length !== 1 || parsed[0].name !== 'SelectStmt') return undefined;
  const queries = Array.from(descendants(parsed, 'CommonTableExpr'), ({ ctename }) => ctename);
  const isRead = ({ schemaname = '', relname = '' }: RangeVar): boolean =>
    (schemaname !== '' || !queries.includes(relname)) &&
    (isSequence(schemaname, relname) || (relname === 'pg_sequences' && ['', 'pg_catalog'].includes(schemaname)));
  const ranges = [...descendants(parsed, 'RangeVar')].filter(isRead);
  if (ranges.length === 0) return undefined;

  const tokens: { readonly start: number; readonly end: number }[] = [];
  for (const words = new Words(query, 0, query.length); words.next();)
    tokens.push({ start: words.start, end: words.end });
  const textOf = (first: number, last = first): string =>
    query.toString(charset, tokens[first].start, tokens[last].end);
  const tokenAt = (location = 0): number => tokens.findIndex(({ start }) => start === location);
  const edits: [first: number, last: number, text: string][] = [];
  for (const { fields = [], location } of descendants(parsed, 'ColumnRef')) {
    // A subquery has neither system columns nor a schema.
    if (SYSTEM_COLUMN.test(stringOf(fields.at(-1))) && fields.length === 1) return undefined;
    if (!ranges.some(({ alias, relname }) => (alias?.aliasname ?? relname) === stringOf(fields.at(-2)))) continue;
    if (SYSTEM_COLUMN.test(stringOf(fields.at(-1)))) return undefined;
    if (fields.length > 2) edits.push([tokenAt(location), tokenAt(location) + 2 * fields.length - 5, '']);
  }
  for (const { catalogname, schemaname, relname, alias, location } of ranges) {
    let first = tokenAt(location);
    const last = first + (catalogname === undefined ? 0 : 2) + (schemaname === undefined ? 0 : 2);
    const source = relname === 'pg_sequences' ? 'multimaster.pg_sequences' : positionOf(textOf(first, last));
    let text = alias === undefined ? ` ${source} ${textOf(last)}` : ` ${source} `;
    if (/^only$/i.test(textOf(first - 1))) first -= 1;
    if (/^table$/i.test(textOf(first - 1))) [first, text] = [first - 1, `SELECT * FROM${text}`];
    edits.push([first, last, text]);
  }
  let [sql, copied] = ['', 0];
  for (const [first, last, text] of edits.sort(([a], [b]) => a - b)) {
    sql += query.toString(charset, copied, tokens[first].start) + text;
    copied = tokens[last].end;
  }
  sql += query.toString(charset, copied);
  // Rare spellings, such as ONLY (name), do not accept a subquery.
  return parseBytes(Buffer.from(sql, charset), charset) && sql;
}
