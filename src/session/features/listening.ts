import { SENDER_CHANNEL } from '../../catalog/sql/constants.ts';
import type { Gid } from '../../runtime/ids.ts';
import { quote } from '../../runtime/sql-text.ts';
import type { Instead, StatementKind } from '../../sql/kinds.ts';
import { channelIn, isListening } from '../../sql/listening.ts';
import { perform } from '../../sql/perform.ts';
import { answered, answeredOrLost } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { resetsAll } from '../backend/check-setting.ts';
import { SYNC, type Style } from '../backend/injected.ts';
import { InjectedSegment } from '../backend/segments.ts';
import { waitForResult } from '../wait.ts';

const ASK = 'SELECT multimaster.due_listening()';

/**
 * LISTEN and UNLISTEN of the transaction in progress, which savepoints may have undone: they are to be run when it ends
 * well. Or the error, which has ended it.
 */
export function* dueListening(context: Context, style: Style): Procedure<readonly string[] | Buffer> {
  context.backend.mayListen = true;
  const asked = context.injectFixed(style, ASK);
  yield* answered(asked);
  if (asked.failed !== undefined) return asked.failed;
  return (asked.rows.at(0)?.at(0) ?? '').split(' ').filter(isListening).flatMap(statementsOf);
}

const RESET_ALL: Instead = { sql: perform('multimaster.reset_all_but_listening()'), tag: 'RESET' };

/** What to run in place of a RESET ALL that would make the transaction forget them. */
export const keepListening = ({ transaction }: Context, kind: StatementKind): Instead | undefined =>
  transaction.isMarked('listens') && resetsAll(kind) ? RESET_ALL : undefined;

function statementsOf(change: string): string[] {
  const channel = channelIn(change);
  if (change.startsWith('+')) return [SENDER_CHANNEL, channel].map((one) => `LISTEN ${quote(one)}`);
  return [channel === '' ? 'UNLISTEN *' : `UNLISTEN ${quote(channel)}`];
}

/**
 * Behind the transaction, which no error can undo any more. Then its client gets what it has notified itself of, before
 * ReadyForQuery as on one server: PostgreSQL hands on what has come for a session whenever that becomes idle.
 */
export function* listenAndHear(context: Context, style: Style, gid: Gid, statements: readonly string[]): Procedure {
  if (statements.length > 0) {
    yield* listen(context, style, statements);
    const delivery = context.commits.releaseNotifications?.(context.database, gid);
    if (delivery !== undefined) yield* waitForResult(context, 'notification delivery', delivery);
  }
  if (context.gate === undefined) yield* answeredOrLost(context, context.link.add(new InjectedSegment(), SYNC));
}

/** A session whose server is gone listens to nothing. */
function* listen(context: Context, style: Style, statements: readonly string[]): Procedure {
  for (const sql of statements) {
    const segment = context.inject(style, sql);
    yield* answeredOrLost(context, segment);
    if (segment.error !== undefined)
      context.hooks.log.warn({ err: segment.error }, `could not run ${sql} for a client`);
  }
}
