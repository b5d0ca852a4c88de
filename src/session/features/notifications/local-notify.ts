// Finds a NOTIFY that the proxy has not rewritten, in a transaction that is not prepared. Nothing shows pending
// notifications before COMMIT, so the probe turns on trace_notify, and the server reports them as it commits.
//
// A function's LISTEN or UNLISTEN can leave the same trace. It differs in two ways: it usually changes the number of
// channels, and it takes no transaction ID, as NOTIFY does during COMMIT.
import { PgError } from '../../../runtime/errors.ts';
import { noticeResponse } from '../../../wire/backend-messages.ts';
import type { Style } from '../../backend/injected.ts';
import type { InjectedSegment } from '../../backend/segments.ts';
import { answered, answeredOrLost, type BaseContext, type Coroutine } from '../../context.ts';

const stayedLocal = (severity: 'ERROR' | 'WARNING'): PgError =>
  new PgError('0A000', 'NOTIFY has reached only the listeners of one node', {
    severity,
    detail: 'It was run as dynamic SQL, or in another language than SQL and PL/pgSQL. The transaction has committed.',
    hint: 'Use pg_notify().',
  });
const STAYED_LOCAL = stayedLocal('ERROR');

const EVIDENCE = 'SELECT * FROM multimaster.notify_evidence()';

interface CheckedCommit {
  readonly commit: InjectedSegment;
  /** The error for the client if the transaction has sent notifications. */
  readonly stayedLocal: PgError | undefined;
}

/** Commits a transaction that wrote nothing, by calling `sendCommit`. */
export function* commitAndFindNotify(
  context: BaseContext,
  style: Style,
  sendCommit: () => InjectedSegment,
): Coroutine<CheckedCommit> {
  const { notifyTrace } = context.link;
  const before = notifyTrace.hasListened ? context.injectFixed(style, EVIDENCE) : undefined;
  const commit = sendCommit();
  // Without a round trip in between, other transactions have almost no time to get an ID and end.
  let after = before && context.gate === undefined ? context.injectFixed(style, EVIDENCE) : undefined;
  yield* answered(after ?? commit);
  const hasWork = notifyTrace.take();
  if (before?.failed !== undefined) return { commit: before, stayedLocal: undefined };
  if (!hasWork) return { commit, stayedLocal: undefined };
  after ??= context.injectFixed(style, EVIDENCE);
  yield* answered(after);
  if (after.error !== undefined) return { commit, stayedLocal: after.error };
  const [channels, , xmax] = after.rows[0].map(Number);
  notifyTrace.hasListened ||= channels > 0;
  if (before === undefined) return { commit, stayedLocal: notifyTrace.hasListened ? undefined : STAYED_LOCAL };
  const [channelsBefore, lowestXid] = before.rows[0].map(Number);
  const hasNotified = channels === channelsBefore && ((xmax - lowestXid) | 0) > 0;
  return { commit, stayedLocal: hasNotified ? STAYED_LOCAL : undefined };
}

/** An expression for the number of the session's channels. */
export const CHANNEL_COUNT = '(multimaster.notify_evidence()).channels';

/**
 * Reports a NOTIFY after the COMMIT of an unprepared transaction, before which CHANNEL_COUNT was `channels`. An error
 * would make the client repeat writes that have committed.
 */
export function* warnOfNotify(context: BaseContext, style: Style, channels: string | null): Coroutine {
  const { notifyTrace } = context.link;
  if (!notifyTrace.take()) return;
  const after = context.injectFixed(style, EVIDENCE);
  yield* answeredOrLost(context, after);
  // If the query fails, a LISTEN cannot be told from a NOTIFY.
  if ((after.rows.at(0)?.at(0) ?? channels) === channels) context.client.push(noticeResponse(stayedLocal('WARNING')));
}
