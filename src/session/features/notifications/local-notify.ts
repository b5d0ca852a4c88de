// Finds a NOTIFY that the proxy has not rewritten, in a transaction that is not prepared. Nothing shows pending
// notifications before COMMIT, so the probe turns on trace_notify, and the server reports them as it commits.
import { PgError } from '../../../runtime/errors.ts';
import type { Style } from '../../backend/injected.ts';
import { answered, type BaseContext, type Coroutine } from '../../context.ts';

const STAYED_LOCAL = new PgError('0A000', 'NOTIFY has reached only the listeners of one node', {
  detail: 'It was run as dynamic SQL, or in another language than SQL and PL/pgSQL. The transaction has committed.',
  hint: 'Use pg_notify().',
});

const LISTENING = `SELECT EXISTS (SELECT FROM pg_catalog.pg_listening_channels()),
  pg_catalog.current_setting('server_version_num')::pg_catalog.int4 OPERATOR(pg_catalog.<) 190000`;

/** Returns the error for a transaction that wrote nothing and has just committed, if it has sent notifications. */
export function* localNotifyError(context: BaseContext, style: Style): Coroutine<PgError | undefined> {
  const { notifyTrace } = context.link;
  if (!notifyTrace.take()) return undefined;
  const query = context.injectFixed(style, LISTENING);
  yield* answered(query);
  if (query.error !== undefined) return query.error;
  // If the session has listened before, LISTEN has the same trace as NOTIFY. From PostgreSQL 19 on, so has UNLISTEN.
  const [isListening, tracesUnlisten] = query.rows[0].map((value) => value === 't');
  const mayHaveUnlistened = !tracesUnlisten && (context.backend.mayListen || notifyTrace.hasListened);
  return isListening || mayHaveUnlistened ? undefined : STAYED_LOCAL;
}
