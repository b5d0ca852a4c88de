import { PgError } from '../../../runtime/errors.ts';
import type { Style } from '../../backend/injected.ts';
import type { InjectedSegment } from '../../backend/segments.ts';
import { answered } from '../../context.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import { endsWait } from '../../wait.ts';

const SAVEPOINT = 'SAVEPOINT "multimaster keys"';

/**
 * Looks up all unique keys of the rows that a waiting statement wants, and adds them to its scopes. If one transaction
 * selects a row by name and another by ID, the arbiter can then determine whether it is the same row.
 *
 * The lookup runs with the client's privileges, so that waits reveal nothing about rows that the client may not read.
 * Returns an error if the waiting statement must fail.
 */
export function* findOtherKeys(
  context: ContextWith<'isSerializable' | 'willRun'>,
  style: Style,
): Coroutine<PgError | undefined> {
  const { claim, analysis } = context.transaction.lease;
  if (claim === undefined || context.isSerializable || context.link.encoding !== 'UTF8') return undefined;
  const lookups = claim.scopesWithoutKeys.flatMap((scope) => {
    const lookup = analysis?.analyzer?.lookupOf(scope);
    return lookup === undefined ? [] : { scope, ...lookup };
  });
  if (lookups.length === 0) return undefined;
  const found = yield* queryAndRollBack(
    context,
    style,
    lookups.map(({ sql }) => sql),
  );
  if (found instanceof PgError) return found;
  claim.refine(lookups.flatMap(({ scope, read }, at) => found[at].map((row) => [scope, read(row)] as const)));
  return undefined;
}

/**
 * Runs queries under a savepoint, and returns the rows of each. Returns an error only if the client's statement must
 * fail. After any other error, that query and the later ones have no rows.
 */
export function* queryAndRollBack(
  context: ContextWith<'willRun'>,
  style: Style,
  texts: readonly string[],
): Coroutine<PgError | InjectedSegment['rows'][]> {
  // The rollback restores the search path. Reading it again would restart the statement's wait from the beginning.
  context.transaction.searchPath.keep();
  context.willRun(false, false, []);
  const saved = context.injectFixed(style, SAVEPOINT);
  const queries = texts.map((sql) => context.inject(style, sql));
  // Roll back to release the lookups' table locks, which could block a migration.
  const ended = ['ROLLBACK TO', 'RELEASE'].map((command) => context.injectFixed(style, `${command} ${SAVEPOINT}`));
  yield* answered(...ended);
  const error = [saved, ...queries, ...ended].find(({ failed }) => failed !== undefined)?.error;
  if (error !== undefined && (context.link.status !== 'T' || endsWait(error))) return error;
  // Log only at debug level, because a client can cause such errors at will, for example by lacking a privilege.
  if (error !== undefined) context.hooks.log.debug({ err: error }, 'could not look up a row by its key');
  return queries.map(({ rows }) => rows);
}
