import { readName } from '../runtime/sql-text.ts';
import type { Rewrite } from './kinds.ts';
import { ownLimit } from './lifted-limit.ts';
import { Words } from './text/words.ts';

/** The catalog columns that the proxy changes on its own server, and a catalog whose rows are often read whole. */
export const DUMPED_COLUMNS: readonly string[] = ['relreplident', 'indisreplident', 'datconnlimit', 'pg_database'];

const TABLES = /^(SELECT c\.tableoid, c\.oid, c\.relname, .*? )c\.relreplident, /s;
const INDEXES = /^(SELECT t\.tableoid, t\.oid, i\.indrelid, .*? )i\.indisreplident, /s;

/** The tokens after which a name is a column's value, and not an alias. */
const BEFORE_VALUE = /^(?:select|distinct|where|and|or|by|when|then|else|[-+*/,<=>])$/;

const AFTER_RANGE =
  /^(?:\W|where|cross|full|inner|join|left|natural|right|on|using|order|limit|offset|fetch|union|intersect|except)$/;
/** A subquery has no system columns and no primary key, and cannot be locked. */
const NEEDS_TABLE = /^(?:tableoid|ctid|[xc]m(?:in|ax)|group|having|window|for|only|with|tablesample)$/;
const OWN_ROWS =
  '(SELECT o.* FROM pg_catalog.pg_database d, pg_catalog.jsonb_populate_record(d, ' +
  `pg_catalog.jsonb_build_object('datconnlimit', ${ownLimit('d.datconnlimit')})) o)`;

type Edit = readonly [first: number, last: number, text: (original: string) => string];

/** CASE has the name of its ELSE clause. */
function columnEdits(words: readonly string[]): Edit[] {
  return words.flatMap((word, at): Edit[] => {
    if (word !== 'datconnlimit') return [];
    let first = at;
    while (first > 2 && words[first - 1] === '.') first -= 2;
    return first > 0 && BEFORE_VALUE.test(words[first - 1]) ? [[first, at, ownLimit]] : [];
  });
}

/** Replaces the catalog by a subquery, if the query can return the column without naming it. */
function rangeEdits(words: readonly string[]): Edit[] {
  const readsRows = (word: string, at: number): boolean =>
    /^(?:table|(?:row_)?to_jsonb?|jsonb?_agg)$/.test(word) ||
    (word === '*' && /^(?:select|distinct|[.,])$/.test(words[at - 1]));
  const needsTable = (word: string, at: number): boolean =>
    NEEDS_TABLE.test(word) || (word === 'pg_database' && words[at - 1] === '.' && words[at + 1] === '.');
  if (!words.some(readsRows) || words.some(needsTable)) return [];
  return words.flatMap((word, at): Edit[] => {
    if (word !== 'pg_database' || words[at + 1] === '.') return [];
    const first = words[at - 2] === 'pg_catalog' && words[at - 1] === '.' ? at - 2 : at;
    const range = AFTER_RANGE.test(words[at + 1] ?? ';') ? `${OWN_ROWS} pg_database` : OWN_ROWS;
    if (words[first - 1] === 'table') return [[first - 1, at, () => `SELECT * FROM ${range}`]];
    return /^(?:from|join)$/.test(words[first - 1]) ? [[first, at, () => range]] : [];
  });
}

/** Makes a query of pg_database show the limits that users have set. */
function withOwnLimits(query: string): string {
  if (!/pg_database\b/i.test(query)) return query;
  const bytes = Buffer.from(query);
  const tokens: { readonly start: number; readonly end: number }[] = [];
  for (const next = new Words(bytes, 0, bytes.length); next.next();) tokens.push({ start: next.start, end: next.end });
  const words = tokens.map(({ start, end }) => readName(bytes.toString('utf8', start, end)));
  let [sql, copied] = ['', 0];
  for (const [first, last, text] of [...columnEdits(words), ...rangeEdits(words)].sort(([a], [b]) => a - b)) {
    const [{ start }, { end }] = [tokens[first], tokens[last]];
    sql += `${bytes.toString('utf8', copied, start)} ${text(bytes.toString('utf8', start, end))} `;
    copied = end;
  }
  return sql + bytes.toString('utf8', copied);
}

/**
 * Makes pg_dump's list of tables, or of indexes, show the replica identities that the owners have declared, instead of
 * those of catalog/sql/replay/replica-identity.sql. Other queries get the real ones, on which change streams depend.
 */
export function withDeclaredValues(query: string): Rewrite | undefined {
  const sql = withOwnLimits(query)
    .replace(TABLES, '$1multimaster.declared_identity(c.oid, c.relreplident) AS relreplident, ')
    .replace(
      INDEXES,
      `$1i.indisreplident AND multimaster.declared_identity(i.indrelid, 'i') = 'i' AS indisreplident, `,
    );
  return sql === query ? undefined : { sql };
}
