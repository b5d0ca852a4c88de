// VOLATILE is the default, so most functions that only read are declared so. A call of one needs no probe if its body
// shows that. If it writes all the same, PostgreSQL refuses that, and the proxy repeats the statement as a write.

import { functionOf, type Definitions, type FunctionDefinition } from './model/objects.ts';
import { FIRST_USER_OID } from './model/query.ts';
import type { RelationDefinition } from './model/relations.ts';
import { isUnsafeBuiltin } from './unsafe-functions.ts';

const DOUBTFUL_WORDS: ReadonlySet<string> = new Set([
  // The first words of the commands that are more than a query, and the word of a locking clause.
  ...['insert', 'update', 'delete', 'merge', 'truncate', 'copy', 'create', 'alter', 'drop', 'grant', 'revoke'],
  ...['comment', 'security', 'import', 'reassign', 'refresh', 'reindex', 'cluster', 'analyze', 'analyse', 'vacuum'],
  ...['checkpoint', 'load', 'lock', 'set', 'reset', 'discard', 'listen', 'unlisten', 'notify', 'call', 'do'],
  ...['prepare', 'deallocate', 'explain', 'commit', 'rollback', 'show', 'hold', 'share'],
  // The names that would show the READ ONLY mode of a read, or whose objects the schema model lacks.
  ...['transaction_read_only', 'default_transaction_read_only', 'pg_settings', 'multimaster', 'pg_temp'],
]);

/** Matches a handler, which could catch the refusal of a write, and a name that is not spelled as one word. */
const DOUBTFUL_TEXT = /(?<!\braise\s+)\bexception\b|"\w*[^\w"][^"]*"(?=\s*\()|\bu&"/i;

/**
 * Returns a test of whether a function's own statements only read. The functions that it calls are left to the caller.
 * `relations` must include the views and the tables with policies.
 */
export function readingTest(
  definitions: Definitions,
  relations: readonly RelationDefinition[],
): (routine: FunctionDefinition) => boolean {
  const { functions, implicitCalls, types } = definitions;
  // A body does not show which operators and casts it uses.
  if ([...implicitCalls.operators, ...implicitCalls.casts].some((one) => functions.get(one.function)?.mayWrite))
    return () => false;
  const isDoubtful = (oid: number): boolean =>
    oid >= FIRST_USER_OID || isUnsafeBuiltin(functionOf(definitions, oid)?.name ?? '');
  const isView = (oid: number): boolean => definitions.relations.get(oid)?.onRead !== undefined;
  const calling = new Set(
    relations
      .filter(({ onRead, name }) => {
        const others = onRead?.relations.filter((oid) => definitions.relations.get(oid)?.name !== name);
        return onRead !== undefined && (onRead.locksRows || onRead.functions.some(isDoubtful) || others?.some(isView));
      })
      .map(({ name }) => name),
  );
  for (const { name, checks } of types.values()) if (checks?.functions.some(isDoubtful) === true) calling.add(name);
  return ({ language, body, defaults, source, facts }) =>
    (language === 'sql' || language === 'plpgsql') &&
    !(body !== undefined && (body.writes || body.locksRows || body.relations.some(isView))) &&
    defaults?.functions.some(isDoubtful) !== true &&
    !DOUBTFUL_TEXT.test(source) &&
    !facts.words.some((word) => DOUBTFUL_WORDS.has(word) || calling.has(word));
}
