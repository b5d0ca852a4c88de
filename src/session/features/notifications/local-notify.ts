// Finds a NOTIFY that the proxy has not rewritten, in a transaction that is not prepared. Nothing shows pending
// notifications before COMMIT, so the probe turns on trace_notify, and the server reports them as it commits.
import { PgError } from '../../../runtime/errors.ts';
import type { Style } from '../../backend/injected.ts';
import { answered, type BaseContext, type Coroutine } from '../../context.ts';

const STAYED_LOCAL = new PgError('0A000', 'NOTIFY has reached only the listeners of one node', {
  detail: 'It was run as dynamic SQL, or in another language than SQL and PL/pgSQL. The transaction has committed.',
  hint: 'Use pg_notify().',
});

const IS_LISTENING = 'SELECT EXISTS (SELECT FROM pg_catalog.pg_listening_channels())';

/** Returns the error for a transaction that wrote nothing and has just committed, if it has sent notifications. */
export function* localNotifyError(context: BaseContext, style: Style): Coroutine<PgError | undefined> {
  if (!context.link.notifyTrace.take()) return undefined;
  // LISTEN has the same trace as NOTIFY, if the session has listened before.
  const query = context.injectFixed(style, IS_LISTENING);
  yield* answered(query);
  return query.error ?? (query.rows[0][0] === 'f' ? STAYED_LOCAL : undefined);
}
