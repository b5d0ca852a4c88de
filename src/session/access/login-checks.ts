import { createHash } from 'node:crypto';
import type { Socket } from 'node:net';
import type { ConnectionLimits, CronVerdict, LoggedIn, Logins } from '../../ports/logins.ts';
import { asPgError } from '../../postgres/errors.ts';
import type { PgError } from '../../runtime/errors.ts';
import { commandComplete, errorResponse, readyForQuery } from '../../wire/backend-messages.ts';
import { Frontend } from '../../wire/codes.ts';
import { MOVING_PARAMETER, ROUTER_PARAMETER } from '../../wire/router-messages.ts';
import type { ContextWith, Coroutine } from '../context.ts';
import { fatal } from '../frontend/startup.ts';

/** What a session asks the cluster when it begins. Most sessions have neither member. */
export interface LoginChecks {
  /** Resolves to the error for a client that exceeds a CONNECTION LIMIT. */
  readonly limits?: ((pid: number) => Promise<PgError | undefined>) | undefined;
  /** Decides whether this session of pg_cron runs its command. */
  readonly cron?: ((pid: number, digest: string) => Promise<CronVerdict>) | undefined;
}

interface Client {
  readonly socket: Socket;
  readonly who: Omit<LoggedIn, 'pid'>;
  readonly parameters: ReadonlyMap<string, string>;
  readonly limits: ConnectionLimits | undefined;
  readonly onError: (error: unknown) => void;
}

/** Call this before the server gets the StartupMessage. The returned functions never reject. */
export async function prepareLogin(logins: Logins | undefined, client: Client): Promise<LoginChecks> {
  if (logins === undefined) return {};
  const { socket, who, parameters, limits, onError } = client;
  const loggedIn = (pid: number): LoggedIn => ({ user: who.user, database: who.database, pid });
  const isRouted = parameters.has(ROUTER_PARAMETER);
  const cron: LoginChecks['cron'] =
    parameters.get('application_name') === 'pg_cron' && !isRouted
      ? (pid, digest) =>
          logins
            .claimCronRun(loggedIn(pid), digest)
            .catch((error: unknown) => ({ type: 'fail', error: asPgError(error) }))
      : undefined;
  if (limits === undefined) return { cron };
  const ticket = limits.database === undefined ? undefined : await logins.beginLogin(who.database);
  const endLogin = (): Promise<void> => (ticket === undefined ? Promise.resolve() : logins.endLogin(ticket));
  if (socket.destroyed) await endLogin();
  else socket.once('close', () => void endLogin().catch(onError));
  const check = async (pid: number): Promise<PgError | undefined> => {
    await endLogin();
    return await logins.checkLimits(loggedIn(pid), limits, isRouted && parameters.has(MOVING_PARAMETER));
  };
  const unknown = (error: unknown): PgError =>
    fatal('57P03', 'could not check the connection limit', { detail: (error as Error).message });
  return { cron, limits: (pid) => check(pid).catch(unknown) };
}

type LoginContext = ContextWith<'stream' | 'onLost'>;

function* resultOf<Result>({ wake }: LoginContext, promise: Promise<Result>): Coroutine<Result> {
  const results: Result[] = [];
  void promise.then((result) => {
    results.push(result);
    wake();
  });
  while (results.length === 0) yield;
  return results[0];
}

/** Sends the first ReadyForQuery, which the session has withheld. Never returns for a refused client. */
export function* awaitLimits(context: LoginContext, check: NonNullable<LoginChecks['limits']>): Coroutine {
  const error = yield* resultOf(context, check(context.backend.pid));
  if (error !== undefined) {
    context.onLost(error);
    for (;;) yield;
  }
  context.client.push(readyForQuery('I'));
}

/** Waits for the only Query that pg_cron sends, and answers it unless this session is to run it. */
export function* awaitCronClaim(context: LoginContext, claim: NonNullable<LoginChecks['cron']>): Coroutine {
  const { stream, client, backend } = context;
  while (stream.peek() === undefined) yield;
  if (stream.peek() !== Frontend.query || !stream.next()) return;
  const digest = createHash('sha256')
    .update(stream.bytes.subarray(stream.start + 5, stream.end - 1))
    .digest('hex');
  stream.putBack();
  const verdict = yield* resultOf(context, claim(backend.pid, digest));
  if (verdict.type === 'run') return;
  stream.next();
  client.push(
    verdict.type === 'skip' ? commandComplete(verdict.tag) : errorResponse(verdict.error),
    readyForQuery('I'),
  );
}
