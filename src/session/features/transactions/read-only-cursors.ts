import { PgError } from '../../../runtime/errors.ts';
import { mayWriteReadOnly } from '../../../sql/read-only-writes.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import { awaitCatalogs, classifyLater } from '../../query/classify-later.ts';
import { classify } from '../../query/classify.ts';
import { keepsCursors } from './kept-cursors.ts';

type CursorContext = ContextWith<'lastWarning' | 'readsMayWrite'>;

const MAY_WRITE = new PgError('0A000', 'a cursor WITH HOLD whose query may write cannot be declared here', {
  detail: 'Its query would run during COMMIT, when its changes can no longer reach the other nodes.',
  hint: 'Declare the cursor outside a function, or omit WITH HOLD.',
});

const MAY_WRITE_READ_ONLY = new PgError('0A000', MAY_WRITE.message, {
  detail:
    'Its query would run during COMMIT, and may use dynamic SQL, EXPLAIN or large objects, ' +
    'which can write in a read-only transaction.',
  hint: 'Omit WITH HOLD, or declare the cursor outside a function in a read-write transaction.',
});

const NOT_ANALYZED = new PgError('40001', 'could not determine whether the query of a cursor WITH HOLD writes', {
  detail: 'The schema has just changed.',
  hint: 'Retry the transaction.',
});

/**
 * Returns an error if the query of any of these cursors WITH HOLD may write. Such a query runs during COMMIT, after the
 * probe. `isReadOnly` is the access mode that the client has chosen.
 */
export const cursorRefusal = (
  context: CursorContext,
  declarations: readonly Buffer[],
  isReadOnly: boolean,
): Coroutine<PgError | undefined> =>
  isReadOnly ? refusalIfReadOnly(context, declarations) : refusalIfReadWrite(context, declarations);

function* refusalIfReadOnly(context: CursorContext, declarations: readonly Buffer[]): Coroutine<PgError | undefined> {
  const { classifier, backend } = context;
  const cancelled = classifier.changingSince === undefined ? undefined : yield* awaitCatalogs(context);
  if (cancelled !== undefined) return cancelled;
  const mayWrite = (sql: Buffer): boolean =>
    mayWriteReadOnly(context.decode(sql, 0, sql.length), classifier.readOnlyWriters);
  return backend.temporary.hidesCalls || declarations.some(mayWrite) ? MAY_WRITE_READ_ONLY : undefined;
}

/** That the probe makes the transaction read-only is not enough, because a function could catch the resulting error. */
function* refusalIfReadWrite(context: CursorContext, declarations: readonly Buffer[]): Coroutine<PgError | undefined> {
  const { classifier, link, backend } = context;
  const state = { classifier, link, backend };
  for (const sql of declarations) {
    const known = classify(state, sql, 0, sql.length);
    const query = known.type === 'later' ? yield* classifyLater(context, sql, 0, sql.length, state) : known;
    if (query.type === 'refused') return query.error;
    if (query.holdsCursor !== 'reading') return MAY_WRITE;
  }
  if (!context.readsMayWrite) return undefined;
  if (backend.temporary.hidesCalls) return MAY_WRITE;
  // The schema has just changed, so the classification above may be outdated. That can be ignored if the change came
  // after COMMIT began. If `keepCursors` has run, it must have: after an earlier change, that function would have saved
  // these cursors, and they would not be checked here.
  return keepsCursors(context) && context.gate === undefined ? undefined : NOT_ANALYZED;
}
