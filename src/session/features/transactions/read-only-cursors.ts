import { PgError } from '../../../runtime/errors.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import { awaitCatalogs, classifyLater } from '../../query/classify-later.ts';
import { classify } from '../../query/classify.ts';
import { keepsCursors } from './kept-cursors.ts';

const MAY_WRITE = new PgError('0A000', 'a cursor WITH HOLD whose query may write cannot be declared here', {
  detail: 'Its query would run during COMMIT, when its changes can no longer reach the other nodes.',
  hint: 'Declare the cursor outside a function, or in a READ ONLY transaction.',
});

const MAY_WRITE_ON_FOLLOWER = new PgError('0A000', MAY_WRITE.message, {
  detail: 'Its query would run during COMMIT, when a follower can no longer check it.',
  hint: 'Omit WITH HOLD, or declare the functions that the query calls STABLE.',
});

const NOT_ANALYZED = new PgError('40001', 'could not determine whether the query of a cursor WITH HOLD writes', {
  detail: 'The schema has just changed.',
  hint: 'Retry the transaction.',
});

/**
 * Returns an error if the query of any of these cursors WITH HOLD may write. Such a query runs during COMMIT. Making
 * the transaction read-only first is not enough, because a function in the query could catch the resulting error.
 */
export function* cursorRefusal(
  context: ContextWith<'lastWarning' | 'readsMayWrite'>,
  declarations: readonly Buffer[],
): Coroutine<PgError | undefined> {
  const { classifier, link, backend, commits } = context;
  // A follower cannot save the cursor's rows instead, as `keepCursors` does after a schema change.
  const cancelled = commits.isFollower && context.readsMayWrite ? yield* awaitCatalogs(context) : undefined;
  if (cancelled !== undefined) return cancelled;
  const state = { classifier, link, backend };
  for (const sql of declarations) {
    const known = classify(state, sql, 0, sql.length);
    const query = known.type === 'later' ? yield* classifyLater(context, sql, 0, sql.length, state) : known;
    if (query.type === 'refused') return query.error;
    if (query.holdsCursor !== 'reading') return commits.isFollower ? MAY_WRITE_ON_FOLLOWER : MAY_WRITE;
  }
  if (!context.readsMayWrite) return undefined;
  if (backend.temporary.hasViews) return MAY_WRITE;
  // The schema has just changed, so the classification above may be outdated. That can be ignored if the change came
  // after COMMIT began. If `keepCursors` has run, it must have: after an earlier change, that function would have saved
  // these cursors, and they would not be checked here.
  return keepsCursors(context) && context.gate === undefined ? undefined : NOT_ANALYZED;
}
