// VOLATILE is the default, so most functions that only read are declared so. A call of one needs no probe if its body
// shows that. If it writes all the same, PostgreSQL refuses that, and the proxy repeats the statement as a write.

import type { Definitions, FunctionDefinition } from './model/objects.ts';
import { FIRST_USER_OID } from './model/query.ts';

const DOUBTFUL_WORDS: ReadonlySet<string> = new Set([
  // The first words of the commands that are more than a query, and the word of a locking clause.
  ...['insert', 'update', 'delete', 'merge', 'truncate', 'copy', 'create', 'alter', 'drop', 'grant', 'revoke'],
  ...['comment', 'security', 'import', 'reassign', 'refresh', 'reindex', 'cluster', 'analyze', 'analyse', 'vacuum'],
  ...['checkpoint', 'load', 'lock', 'set', 'reset', 'discard', 'listen', 'unlisten', 'notify', 'call', 'do'],
  ...['prepare', 'deallocate', 'explain', 'commit', 'rollback', 'show', 'hold', 'share'],
  // The names that would show the READ ONLY mode of a read, or whose objects the schema model lacks.
  ...['transaction_read_only', 'default_transaction_read_only', 'pg_settings', 'multimaster'],
]);

/** Matches a handler, which could catch the refusal of a write. */
const HAS_HANDLER = /(?<!\braise\s+)\bexception\b/i;

/** Returns a test of whether a function's own statements only read. The functions and views that it uses may not. */
export function readingTest({
  functions,
  implicitCalls,
  types,
}: Definitions): (routine: FunctionDefinition) => boolean {
  // A body does not show which operators and casts it uses.
  if ([...implicitCalls.operators, ...implicitCalls.casts].some((one) => functions.get(one.function)?.mayWrite))
    return () => false;
  const checked = new Set(
    types
      .values()
      .filter(({ checks }) => checks?.functions.some((oid) => oid >= FIRST_USER_OID))
      .map(({ name }) => name),
  );
  return ({ language, body, source, facts }) =>
    (language === 'sql' || language === 'plpgsql') &&
    body?.writes !== true &&
    !HAS_HANDLER.test(source) &&
    !facts.words.some((word) => DOUBTFUL_WORDS.has(word) || checked.has(word));
}
