import type { Style } from '../backend/injected.ts';
import type { Demand } from '../backend/statements.ts';
import type { PgError } from '../../runtime/errors.ts';
import { CANCELLED } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { routeLease, type LeaseNeed } from '../query/route.ts';
import { within } from './active-wait.ts';
import { awaitScopes, leaseRequest, takeScopes } from './scopes.ts';
import { readTimeout } from './timeouts.ts';

/** Milliseconds of a wait after which the session asks its server for the timeouts. Most waits are shorter. */
const ASK_AFTER = 100;
/** A timeout of fewer milliseconds makes the lease move sooner. */
const SHORT_TIMEOUT = 5000;

const READ_ONLY = /\bread\s+only\b/i;

/** Records the modes that BEGIN or SET TRANSACTION names. */
export function noteModes({ transaction }: Context, sql: string): void {
  if (READ_ONLY.test(sql)) transaction.mark('read only');
}

/** Asks for what a statement needs of the lease. Returns false if it has to wait. */
export const takeLease = (context: Context, demand: Demand, need: LeaseNeed): boolean =>
  need === 'nothing' || ((need === 'scopes' || takeWhole(context)) && takeScopes(context, demand));

/** Waits for what `takeLease` has asked for. Returns the error that has ended the wait, if any. */
export function* awaitLease(
  context: Context,
  style: Style,
  demand: Demand,
  cut?: () => Procedure<boolean>,
): Procedure<PgError | undefined> {
  if (context.transaction.lease.ticket?.state === 'waiting') {
    if (cut !== undefined && !(yield* cut())) return undefined;
    const error = yield* awaitWhole(context, style);
    if (error !== undefined || context.aborted !== undefined) return error;
  }
  return yield* awaitScopes(context, style, demand, cut);
}

function takeWhole(context: Context): boolean {
  const { transaction, commits } = context;
  if (transaction.lease.ticket === undefined) {
    if (commits.refusal() !== undefined) return true;
    transaction.lease.requestWhole(commits.lease, leaseRequest(context), context.wake);
  } else if (transaction.lease.ticket.state === 'revoked') transaction.lease.ticket.renew();
  return transaction.lease.ticket?.state !== 'waiting';
}

/** The wait also ends if the transaction loses a conflict. */
function* awaitWhole(context: Context, style: Style): Procedure<PgError | undefined> {
  const began = performance.now();
  context.cancelled = false;
  context.waitsToRepeat = true;
  let error = yield* waitUntil(context, began + ASK_AFTER);
  if (error === undefined && isWaiting(context)) {
    const timeout = canAsk(context) ? yield* readTimeout(context, style) : undefined;
    const isShort = timeout !== undefined && timeout.after < SHORT_TIMEOUT;
    if (isShort) context.transaction.lease.ticket?.hurry();
    error = yield* waitUntil(context, began + (isShort ? timeout.after : Infinity));
    if (isWaiting(context)) error ??= timeout?.error;
  }
  context.waitsToRepeat = false;
  if (!context.transaction.hasRun) context.link.idleAt = performance.now();
  return error;
}

const isWaiting = ({ transaction, aborted }: Context): boolean =>
  transaction.lease.ticket?.state === 'waiting' && aborted === undefined;

const canAsk = ({ isSettled, link, gate }: Context): boolean => isSettled && link.status === 'T' && gate === undefined;

function* waitUntil(context: Context, time: number): Procedure<PgError | undefined> {
  yield* within(context, time - performance.now(), () => !isWaiting(context) || context.cancelled);
  return context.cancelled ? CANCELLED : undefined;
}

/** Takes the lease if the statement needs it. Returns the error that has ended the wait, if any. */
export function* leaseFor(context: Context, style: Style, demand: Demand): Procedure<PgError | undefined> {
  if (takeLease(context, demand, routeLease(context, demand, context.retries.runsAhead))) return undefined;
  return yield* awaitLease(context, style, demand);
}

const COMMIT: Demand = { kind: { type: 'commit', chain: false }, locks: false };

/** The same for the deferred triggers and constraints of a transaction that is about to end. */
export function* leaseForDeferred(context: Context, style: Style): Procedure<PgError | undefined> {
  if (context.transaction.lease.claim === undefined || takeScopes(context, COMMIT)) return undefined;
  return yield* awaitScopes(context, style, COMMIT);
}

/** Before a SERIALIZABLE transaction that may write takes its snapshot. A cancel request only ends the wait. */
export function* leaseForSerializable(context: Context): Procedure {
  context.modes.serializableRequested();
  context.transaction.lease.beginSerializable();
  if (!takeWhole(context)) yield* awaitWhole(context, 'extended');
  context.link.idleAt = performance.now();
}
