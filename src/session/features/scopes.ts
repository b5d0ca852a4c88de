import type { Claims, LeaseRequest } from '../../ports/lease.ts';
import { PgError } from '../../runtime/errors.ts';
import { TABLE_USE, WHOLE_DATABASE, type Scope } from '../../sql/core/scopes.ts';
import { locksTables } from '../../sql/kinds.ts';
import type { Style } from '../backend/injected.ts';
import type { Demand } from '../backend/statements.ts';
import { CANCELLED } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { waitActively, within } from './active-wait.ts';
import { findOtherKeys } from './other-keys.ts';
import { readTimeout } from './timeouts.ts';

// All times are milliseconds.
/** Most grants arrive so soon. Only a longer wait interrupts a batch. */
const BRIEF = 20;
/** After so long the session asks its server for the timeouts. */
const ASK_AFTER = 80;
/** With a shorter timeout, the arbiter recalls the holders sooner. */
const SHORT_TIMEOUT = 2000;
/** An active backend notices a grant late, which only a long wait can afford. */
const ACTIVE_AFTER = 2000;

/** Names the transaction, with the priority of the lease if its session uses that. */
export function leaseRequest(context: Context): LeaseRequest {
  context.transaction.lease.willRequest(context.usesLease);
  return { gid: context.transactionName(), database: context.database, backend: context.backend.pid };
}

/** Returns undefined until the schema has been read. */
function scopesOf(context: Context, claims: Claims, { kind, locks, source }: Demand): readonly Scope[] | undefined {
  const { transaction, classifier, database, link } = context;
  if (kind.tables !== undefined || locksTables(kind)) return [WHOLE_DATABASE];
  if (kind.type === 'read' && !locks) return [TABLE_USE];
  if (kind.type === 'commit' || (kind.type === 'local' && !locks)) return transaction.lease.claim?.deferred ?? [];
  // The catalog does not show the transaction's own schema changes.
  if (source === undefined || transaction.schema.any) return [WHOLE_DATABASE];
  const analysis = transaction.lease.analyze(classifier, claims, database, context.hooks.log);
  if (!analysis.isReady(context.wake)) return undefined;
  const { analyzer } = analysis;
  const scopes = analyzer?.privileges.limit(analyzer.scopesOf(source, link), link.user) ?? [WHOLE_DATABASE];
  if (scopes.some(({ isWeak }) => isWeak === true)) analysis.doubt();
  const isParse = source.parameterTypes !== undefined && source.bind === undefined;
  if (!isParse || scopes.length === 0) return scopes;
  // Two transactions that each asked for the whole database in two steps would wait for each other.
  return [scopes.some(({ mode }) => mode === 'any') ? WHOLE_DATABASE : TABLE_USE];
}

/** Asks for the scopes of a statement. Returns false if it has to wait for them. */
export function takeScopes(context: Context, demand: Demand): boolean {
  const { transaction, commits } = context;
  const { claims } = commits.lease;
  if (claims === undefined || !context.usesLease) return true;
  if (transaction.lease.claim?.isWaiting === true) return false;
  if (transaction.lease.claim === undefined && commits.refusal() !== undefined) return true;
  const scopes = scopesOf(context, claims, demand);
  if (scopes === undefined || scopes.length === 0) return scopes !== undefined;
  const claim = transaction.lease.claim ?? transaction.lease.openClaim(claims, leaseRequest(context), context.wake);
  return claim.take(scopes);
}

/**
 * Waits for them as for a lock. Returns the error that has ended the wait, if any. `cut` ends the batch in progress.
 * The wait also ends, without an error, if an earlier statement has failed.
 */
export function* awaitScopes(
  context: Context,
  style: Style,
  demand: Demand,
  cut?: () => Procedure<boolean>,
): Procedure<PgError | undefined> {
  const { transaction, link } = context;
  const began = performance.now();
  const state = { isGranted: false };
  const isInterrupted = (): boolean => context.cancelled || context.aborted !== undefined || link.status === 'E';
  const isOver = (): boolean =>
    isInterrupted() ||
    (state.isGranted ||= takeScopes(context, demand)) ||
    transaction.lease.claim?.refusedIn !== undefined;

  context.cancelled = false;
  // An earlier statement of a pipeline may be running, and a cancel request must reach it.
  context.waitsToRepeat = context.isSettled || !transaction.hasRun;
  if (!isOver()) yield* within(context, BRIEF, isOver);
  if (!isOver() && cut !== undefined) yield* cut();
  while (!isOver() && !context.isSettled) yield;
  const failure = isOver() ? undefined : yield* waitLonger(context, style, began, isOver);
  context.waitsToRepeat = false;
  const error = interruption(context) ?? failure;
  transaction.lease.claim?.withdraw();
  return error;
}

function* waitLonger(
  context: Context,
  style: Style,
  began: number,
  isOver: () => boolean,
): Procedure<PgError | undefined> {
  const { transaction, link, gate } = context;
  transaction.lease.claim?.settle();
  const canAsk = link.status === 'T' && gate === undefined;
  context.waitsToRepeat = false;
  const unread = canAsk ? yield* findOtherKeys(context, style) : undefined;
  if (unread !== undefined) return unread;
  context.waitsToRepeat = true;
  yield* within(context, canAsk ? ASK_AFTER : Infinity, isOver);
  if (isOver()) return undefined;
  const idleTimeout = context.injectFixed(style, 'SHOW idle_in_transaction_session_timeout');
  const timeout = yield* readTimeout(context, style);
  if (link.status === 'E') return timeout?.error ?? CANCELLED;
  const limit = timeout?.after ?? Infinity;
  if (limit < SHORT_TIMEOUT) transaction.lease.claim?.hurry();
  const mayIdle = idleTimeout.rows.at(0)?.[0] === '0';
  if (mayIdle) yield* within(context, began + Math.min(limit, ACTIVE_AFTER) - performance.now(), isOver);
  const failure = yield* waitActively(context, {
    style,
    comment: 'waiting for a transaction on another node',
    sparesSnapshot: !transaction.hasRun,
    idlesFor: mayIdle ? 0 : ACTIVE_AFTER,
    isOver: () => isOver() || performance.now() - began >= limit,
  });
  return failure ?? (isOver() ? undefined : timeout?.error);
}

function interruption({ aborted, cancelled, transaction }: Context): PgError | undefined {
  if (aborted !== undefined) {
    aborted.told = true;
    return aborted.error;
  }
  const table = transaction.lease.claim?.refusedIn;
  if (table === undefined) return cancelled ? CANCELLED : undefined;
  return new PgError('55P03', `could not obtain lock on row in relation "${table}"`);
}
