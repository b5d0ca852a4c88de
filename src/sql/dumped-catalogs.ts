import { readName } from '../runtime/sql-text.ts';
import type { Rewrite } from './kinds.ts';
import { ownLimit } from './lifted-limit.ts';
import { Words } from './text/words.ts';

/** The catalog columns that the proxy changes on its own server. */
export const DUMPED_COLUMNS: readonly string[] = ['relreplident', 'indisreplident', 'datconnlimit'];

const TABLES = /^(SELECT c\.tableoid, c\.oid, c\.relname, .*? )c\.relreplident, /s;
const INDEXES = /^(SELECT t\.tableoid, t\.oid, i\.indrelid, .*? )i\.indisreplident, /s;

/** The tokens after which a name is a column's value, and not an alias. */
const BEFORE_VALUE = /^(?:select|distinct|where|and|or|by|when|then|else|[-+*/,<=>])$/;

/** Makes a query of pg_database show the limits that users have set. CASE has the name of its ELSE clause. */
function withOwnLimits(query: string): string {
  if (!/datconnlimit/i.test(query) || !/pg_database\b/i.test(query)) return query;
  const bytes = Buffer.from(query);
  const tokens: { readonly word: string; readonly start: number; readonly end: number }[] = [];
  for (const words = new Words(bytes, 0, bytes.length); words.next();)
    tokens.push({ word: readName(bytes.toString('utf8', words.start, words.end)), start: words.start, end: words.end });
  let [sql, copied] = ['', 0];
  for (const [at, { word, end }] of tokens.entries()) {
    if (word !== 'datconnlimit') continue;
    let first = at;
    while (first > 2 && tokens[first - 1].word === '.') first -= 2;
    if (first === 0 || !BEFORE_VALUE.test(tokens[first - 1].word)) continue;
    const { start } = tokens[first];
    sql += `${bytes.toString('utf8', copied, start)} ${ownLimit(bytes.toString('utf8', start, end))} `;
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
