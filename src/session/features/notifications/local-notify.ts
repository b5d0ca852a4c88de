// Finds a NOTIFY that the proxy has not rewritten, in a transaction that is not prepared. Nothing shows pending
// notifications before COMMIT, so the probe turns on trace_notify, and the server reports them as it commits.
//
// A function's LISTEN or UNLISTEN can leave the same trace. It differs in two ways: it usually changes the number of
// channels, and it takes no transaction ID, as NOTIFY does during COMMIT.
import { PgError } from '../../../runtime/errors.ts';
import type { Style } from '../../backend/injected.ts';
import type { InjectedSegment } from '../../backend/segments.ts';
import { answered, type BaseContext, type Coroutine } from '../../context.ts';

const STAYED_LOCAL = new PgError('0A000', 'NOTIFY has reached only the listeners of one node', {
  detail: 'It was run as dynamic SQL, or in another language than SQL and PL/pgSQL. The transaction has committed.',
  hint: 'Use pg_notify().',
});

const CHANNELS = 'SELECT pg_catalog.count(*) FROM pg_catalog.pg_listening_channels()';
/** The second column is the lowest transaction ID that this transaction can get, modulo 2^32. */
const BEFORE = `SELECT (${CHANNELS}), pg_catalog.age('3'::pg_catalog.xid)::pg_catalog.int8 OPERATOR(pg_catalog.+) 3`;
/** The second column follows the highest ID of any transaction that has ended. */
const AFTER = `SELECT (${CHANNELS}),
  pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot_here())::pg_catalog.xid`;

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
  const before = notifyTrace.hasListened ? context.injectFixed(style, BEFORE) : undefined;
  const commit = sendCommit();
  // Without a round trip in between, other transactions have almost no time to get an ID and end.
  let after = before && context.gate === undefined ? context.injectFixed(style, AFTER) : undefined;
  yield* answered(after ?? commit);
  const hasWork = notifyTrace.take();
  if (before?.failed !== undefined) return { commit: before, stayedLocal: undefined };
  if (!hasWork) return { commit, stayedLocal: undefined };
  after ??= context.injectFixed(style, AFTER);
  yield* answered(after);
  if (after.error !== undefined) return { commit, stayedLocal: after.error };
  const [channels, xmax] = after.rows[0].map(Number);
  notifyTrace.hasListened ||= channels > 0;
  if (before === undefined) return { commit, stayedLocal: notifyTrace.hasListened ? undefined : STAYED_LOCAL };
  const [channelsBefore, lowestXid] = before.rows[0].map(Number);
  const hasNotified = channels === channelsBefore && ((xmax - lowestXid) | 0) > 0;
  return { commit, stayedLocal: hasNotified ? STAYED_LOCAL : undefined };
}
