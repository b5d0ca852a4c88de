import { SENDER_CHANNEL } from '../../../catalog/sql/constants.ts';
import type { PgError } from '../../../runtime/errors.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { quote } from '../../../runtime/sql-text.ts';
import type { Rewrite, StatementKind } from '../../../sql/kinds.ts';
import { channelIn, isListenChange } from '../../../sql/notifications/listening.ts';
import { perform } from '../../../sql/perform.ts';
import { answered, answeredOrLost } from '../../context.ts';
import type { BaseContext, Coroutine } from '../../context.ts';
import { resetsAll } from '../../backend/replication-role.ts';
import { SYNC, type Style } from '../../backend/injected.ts';
import { InjectedSegment } from '../../backend/segments.ts';
import { waitForResult } from '../../wait.ts';

const DUE_LISTENING_SQL = 'SELECT multimaster.due_listening()';

/**
 * Returns the LISTEN and UNLISTEN statements to run if the current transaction commits, or an ErrorResponse if the
 * query for them fails. The server keeps the list, because a rollback to a savepoint may have undone some of them.
 */
export function* dueListening(context: BaseContext, style: Style): Coroutine<readonly string[] | Buffer> {
  context.backend.mayListen = true;
  const query = context.injectFixed(style, DUE_LISTENING_SQL);
  yield* answered(query);
  if (query.failed !== undefined) return query.failed;
  return (query.rows.at(0)?.at(0) ?? '').split(' ').filter(isListenChange).flatMap(statementsOf);
}

const RESET_ALL: Rewrite = { sql: perform('multimaster.reset_all_but_listening()'), tag: 'RESET' };

/**
 * A transaction's LISTEN and UNLISTEN statements are stored in a setting until COMMIT. This rewrites RESET ALL so that
 * it does not clear that setting.
 */
export const keepListening = ({ transaction }: BaseContext, kind: StatementKind): Rewrite | undefined =>
  transaction.isMarked('listens') && resetsAll(kind) ? RESET_ALL : undefined;

function statementsOf(change: string): string[] {
  const channel = channelIn(change);
  if (change.startsWith('+')) return [SENDER_CHANNEL, channel].map((one) => `LISTEN ${quote(one)}`);
  return [channel === '' ? 'UNLISTEN *' : `UNLISTEN ${quote(channel)}`];
}

/**
 * Runs a committed transaction's LISTEN and UNLISTEN statements, whose errors can no longer undo the commit. Then sends
 * a Sync, because PostgreSQL delivers notifications whenever a session becomes idle. The client thus receives its own
 * notifications before ReadyForQuery, as on a single server.
 */
export function* listenAndDeliver(
  context: BaseContext,
  style: Style,
  gid: Gid,
  statements: readonly string[],
): Coroutine {
  if (statements.length > 0) {
    const err = yield* listen(context, style, statements);
    if (err !== undefined) context.hooks.log.warn({ err }, 'could not run LISTEN or UNLISTEN for a client');
    const delivery = context.commits.releaseNotifications?.(context.database, gid);
    if (delivery !== undefined) yield* waitForResult(context, 'notification delivery', delivery);
  }
  if (context.gate === undefined) yield* answeredOrLost(context, context.link.add(new InjectedSegment(), SYNC));
}

/** Runs the statements, and returns the first error. A lost connection is ignored, because it ends all listening. */
export function* listen(
  context: BaseContext,
  style: Style,
  statements: readonly string[],
): Coroutine<PgError | undefined> {
  let error: PgError | undefined;
  for (const sql of statements) {
    context.link.notifyTrace.hasListened ||= sql.startsWith('LISTEN');
    const segment = context.inject(style, sql);
    yield* answeredOrLost(context, segment);
    error ??= segment.error;
  }
  return error;
}
