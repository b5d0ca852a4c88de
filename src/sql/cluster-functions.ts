import type { Rewrite } from './kinds.ts';
import { Words } from './text/words.ts';

export const CLUSTER_FUNCTIONS: readonly string[] = [
  'pg_cancel_backend',
  'pg_terminate_backend',
  'pg_sequence_last_value',
  'pg_get_sequence_data',
];
const MAY_CALL = new RegExp(CLUSTER_FUNCTIONS.join('|'), 'i');

/**
 * Redirects a query's calls of `CLUSTER_FUNCTIONS` to the functions of the same names that reach all nodes
 * (catalog/sql/monitoring/activity.sql, catalog/sql/sequences/last-value.sql). Returns undefined if there is none.
 */
export function withClusterFunctions(query: string): Rewrite | undefined {
  const sql = MAY_CALL.test(query) ? redirectCalls(query, CLUSTER_FUNCTIONS) : undefined;
  return sql === undefined ? undefined : { sql };
}

/** Moves the calls of built-in functions to schema multimaster. Returns undefined if there is none. */
export function redirectCalls(query: string, functions: readonly string[]): string | undefined {
  const bytes = Buffer.from(query);
  const tokens: { readonly word: string; readonly start: number }[] = [];
  for (const words = new Words(bytes, 0, bytes.length); words.next();) {
    const text = bytes.toString('utf8', words.start, words.end);
    tokens.push({ word: words.kind === 'name' ? text.slice(1, -1) : text.toLowerCase(), start: words.start });
  }
  let [sql, copied] = ['', 0];
  for (const [at, { word, start }] of tokens.entries()) {
    if (!functions.includes(word) || tokens.at(at + 1)?.word !== '(') continue;
    const before = tokens[at - 1].word;
    if (before === 'as' || before === 'with' || (before === '.' && tokens[at - 2].word !== 'pg_catalog')) continue;
    sql += `${bytes.toString('utf8', copied, before === '.' ? tokens[at - 2].start : start)} multimaster.`;
    copied = start;
  }
  return copied === 0 ? undefined : sql + bytes.toString('utf8', copied);
}
