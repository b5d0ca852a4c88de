import { isSetting, locksTables, takesSnapshot } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import type { Style } from '../backend/injected.ts';
import type { PgError } from '../../runtime/errors.ts';
import { CANCELLED } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { within } from './active-wait.ts';
import { readTimeout } from './timeouts.ts';

/** Milliseconds of a wait after which the session asks its server for the timeouts. Most waits are shorter. */
const ASK_AFTER = 100;
/** A timeout of fewer milliseconds makes the lease move sooner. */
const SHORT_TIMEOUT = 5000;

const READ_ONLY = /\bread\s+only\b/i;

/** Records the modes that BEGIN or SET TRANSACTION names. */
export function noteModes({ transaction }: Context, sql: string): void {
  if (READ_ONLY.test(sql)) transaction.isReadOnly = true;
}

/**
 * True if a statement must hold the write lease. `locks`: its text may lock rows or tables. `runsAhead`: the session
 * can run it again if it loses a conflict. `inBlock`: further statements may follow in its transaction.
 */
export function needsLease(
  context: Context,
  kind: StatementKind,
  locks: boolean,
  runsAhead = false,
  inBlock = context.link.status === 'T',
): boolean {
  const { transaction, link } = context;
  if (transaction.lease?.state === 'granted' || link.status === 'E') return false;
  // Once the lease has moved, a SERIALIZABLE transaction cannot commit a write. Taking it back would fail others too.
  if (transaction.needsOneTerm && transaction.hasRun) return false;
  if (!context.usesLease) return context.isSerializable && !transaction.hasRun && mayWrite(context, kind, locks);
  if (locksTables(kind)) return true;
  if (runsAhead && !context.isSerializable && kind.tables === undefined) return false;
  return mayWrite(context, kind, locks) || (inBlock && readsBeforeMigration(context, kind));
}

/** A block that has read a table cannot write it once another node's migration has locked it there. */
function readsBeforeMigration({ commits, database, transaction, link }: Context, kind: StatementKind): boolean {
  if (commits.lease.migrations?.databases.includes(database) !== true) return false;
  return kind.type === 'read' && !transaction.isReadOnly && !link.clientReadOnly;
}

function mayWrite({ transaction, link }: Context, kind: StatementKind, locks: boolean): boolean {
  if (kind.type === 'write' && kind.certain) return kind.temporary === undefined;
  if (transaction.isReadOnly || link.clientReadOnly) return false;
  if (kind.type === 'write') return kind.temporary === undefined && kind.listens === undefined;
  return kind.type === 'locking' || (locks && takesSnapshot(kind) && !isSetting(kind) && kind.type !== 'lock');
}

/** Asks for the lease. Returns false if the statement has to wait for it. */
export function takeLease(context: Context): boolean {
  const { transaction, commits, database, backend } = context;
  if (transaction.lease === undefined) {
    if (commits.refusal() !== undefined) return true;
    transaction.isLeased = context.usesLease;
    const request = { gid: context.transactionName(), database, backend: backend.pid };
    transaction.lease = commits.lease.request(request, context.wake);
  } else if (transaction.lease.state === 'revoked') transaction.lease.renew();
  return transaction.lease.state !== 'waiting';
}

/**
 * Waits for the lease as for a lock. Returns the error that has ended the wait, if any. The wait also ends if the
 * transaction loses a conflict.
 */
export function* awaitLease(context: Context, style: Style): Procedure<PgError | undefined> {
  const began = performance.now();
  context.cancelled = false;
  context.waitsToRepeat = true;
  let error = yield* waitUntil(context, began + ASK_AFTER);
  if (error === undefined && isWaiting(context)) {
    const timeout = canAsk(context) ? yield* readTimeout(context, style) : undefined;
    const isShort = timeout !== undefined && timeout.after < SHORT_TIMEOUT;
    if (isShort) context.transaction.lease?.hurry();
    error = yield* waitUntil(context, began + (isShort ? timeout.after : Infinity));
    if (isWaiting(context)) error ??= timeout?.error;
  }
  context.waitsToRepeat = false;
  if (!context.transaction.hasRun) context.link.idleAt = performance.now();
  return error;
}

const isWaiting = ({ transaction, aborted }: Context): boolean =>
  transaction.lease?.state === 'waiting' && aborted === undefined;

const canAsk = ({ isSettled, link, gate }: Context): boolean => isSettled && link.status === 'T' && gate === undefined;

function* waitUntil(context: Context, time: number): Procedure<PgError | undefined> {
  yield* within(context, time - performance.now(), () => !isWaiting(context) || context.cancelled);
  return context.cancelled ? CANCELLED : undefined;
}

/** Takes the lease if the statement needs it. Returns the error that has ended the wait, if any. */
export function* leaseFor(
  context: Context,
  style: Style,
  { kind, locks }: { readonly kind: StatementKind; readonly locks: boolean },
): Procedure<PgError | undefined> {
  if (!needsLease(context, kind, locks, context.runsAhead) || takeLease(context)) return undefined;
  return yield* awaitLease(context, style);
}

/** Before a SERIALIZABLE transaction that may write takes its snapshot. A cancel request only ends the wait. */
export function* leaseForSerializable(context: Context): Procedure {
  context.isSerializable = context.transaction.needsOneTerm = true;
  if (!takeLease(context)) yield* awaitLease(context, 'extended');
  context.link.idleAt = performance.now();
}
