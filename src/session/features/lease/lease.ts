import type { Style } from '../../backend/injected.ts';
import type { Demand } from '../../backend/statements.ts';
import { PgError } from '../../../runtime/errors.ts';
import { TextSearch } from '../../../runtime/text-search.ts';
import { Words } from '../../../sql/text/words.ts';
import type { Coroutine } from '../../context.ts';
import { awaitsSerializableSnapshot, isReadOnly, routeLease, type LeaseNeed } from '../../query/route.ts';
import { refuseSerializable } from '../follower.ts';
import { awaitHeadStarts, endHeadStartsFor } from './head-starts.ts';
import { checkOptimistic } from './removed-keys.ts';
import { awaitScopes, leaseRequest, takeScopes, type LeaseContext } from './scopes.ts';
import { readSearchPath } from './search-path.ts';
import { waitFor, type TimeSpent } from '../../wait.ts';
import { sequencesFor } from '../sequences/turns.ts';

const ACCESS_MODE = TextSearch.of(/only|write/i);
const ISOLATION_LEVEL = TextSearch.of(/isolation/i);
const SERIALIZABLE = TextSearch.of(/serializable/i);

/** Whether the next statement may be a SET TRANSACTION READ WRITE, which is not classified as a setting. */
export const mayEndReadOnly = (context: LeaseContext): boolean => isReadOnly(context) && !context.transaction.hasRun;

/** Records the isolation level and the access mode, if any, that a BEGIN or SET gives the transaction. */
export function recordModes(context: LeaseContext, text: Buffer | string): void {
  const sql = typeof text === 'string' ? Buffer.from(text, 'latin1') : text;
  if (ISOLATION_LEVEL.finds(sql)) recordIsolationLevel(context, sql);
  recordAccessMode(context, sql);
}

function recordIsolationLevel({ transaction, link }: LeaseContext, sql: Buffer): void {
  const words = new Words(sql, 0, sql.length, link.standardStrings);
  for (let followsLevel = false; words.next() && !words.is('characteristics'); followsLevel = words.is('level')) {
    if (followsLevel) transaction.isSerializable = words.is('serializable');
    else if (words.is('transaction_isolation')) transaction.isSerializable = SERIALIZABLE.finds(sql);
  }
}

/** Records the access mode, if any, that a statement may give the transaction. */
export function recordAccessMode({ transaction, link }: LeaseContext, sql: Buffer): void {
  if (!ACCESS_MODE.finds(sql)) return;
  // The match may be inside a string or a comment, or be overridden by a later READ WRITE.
  const words = new Words(sql, 0, sql.length, link.standardStrings);
  for (let followsRead = false; words.next(); followsRead = words.is('read')) {
    // The end of a subtransaction restores the previous mode.
    if (followsRead && words.is('only'))
      transaction.accessMode = transaction.isMarked('savepoints') ? transaction.accessMode : 'read only';
    else if ((followsRead && words.is('write')) || words.is('transaction_read_only'))
      transaction.accessMode = 'read write';
  }
}

/**
 * Requests what a statement needs: its scopes, and possibly the "whole lease", which makes this node the lease holder.
 * Returns false if the statement has to wait.
 */
export function takeLease(context: LeaseContext, demand: Demand, need: LeaseNeed): boolean {
  if (need === 'nothing') return true;
  if (context.commits.isFollower) return false;
  if (need === 'whole' && (!takeWhole(context) || denialOf(context) !== undefined)) return false;
  return need === 'head starts' || !context.usesLease ? endHeadStartsFor(context, demand) : takeScopes(context, demand);
}

const denialOf = (context: LeaseContext): PgError | undefined =>
  awaitsSerializableSnapshot(context) ? context.transaction.lease.denial : undefined;

/** Waits until the request that `takeLease` has made is granted. Returns an error if the wait fails or is cancelled. */
export function* awaitLease(
  context: LeaseContext,
  style: Style,
  demand: Demand,
  awaitReplies?: () => Coroutine<boolean>,
  spent?: TimeSpent,
): Coroutine<PgError | undefined> {
  if (context.commits.isFollower) return yield* refuseSerializable(context, style, awaitReplies);
  if (context.transaction.lease.ticket?.state === 'waiting') {
    if (awaitReplies !== undefined && !(yield* awaitReplies())) return undefined;
    const error = yield* awaitWhole(context, style);
    if (error !== undefined || context.phase.isAborted()) return error;
  }
  const denial = denialOf(context);
  if (denial !== undefined) return denial;
  if (!context.usesLease) return yield* awaitHeadStarts(context, demand);
  const { searchPath } = context.transaction;
  for (;;) {
    const error = yield* awaitScopes(context, style, demand, awaitReplies, spent);
    if (error !== undefined || !searchPath.isWanted) return error;
    if (awaitReplies !== undefined && !(yield* awaitReplies())) return undefined;
    const failure = yield* readSearchPath(context, style);
    if (failure !== undefined) return failure;
  }
}

function takeWhole(context: LeaseContext): boolean {
  const { transaction, commits } = context;
  if (transaction.lease.ticket === undefined) {
    if (commits.refusal(context.database) !== undefined) return true;
    transaction.lease.requestWhole(commits.lease, leaseRequest(context), context.wake);
  } else if (transaction.lease.ticket.state === 'revoked') transaction.lease.ticket.renew();
  return transaction.lease.ticket?.state !== 'waiting';
}

function* awaitWhole(context: LeaseContext, style: Style): Coroutine<PgError | undefined> {
  const { ticket } = context.transaction.lease;
  const error = yield* waitFor(context, 'whole lease', {
    isOver: () => ticket?.state !== 'waiting',
    timed: { style, mayQuery: false, hurry: () => ticket?.hurry() },
  });
  if (!context.transaction.mayHaveSnapshot) context.link.markIdle();
  const admitted = ticket?.state === 'granted' ? context.commits.lease.admit(performance.now()) : undefined;
  context.transaction.lease.denial = admitted instanceof PgError ? admitted : undefined;
  return error;
}

/** Requests the lease or scopes that a statement needs, and waits for them. Returns the error, if any. */
export function* leaseFor(context: LeaseContext, style: Style, demand: Demand): Coroutine<PgError | undefined> {
  const cancelled = context.retries.isOptimistic ? yield* checkOptimistic(context, demand) : undefined;
  if (cancelled !== undefined) return cancelled;
  const need = routeLease(context, demand, context.retries.isOptimistic);
  if (takeLease(context, demand, need)) return undefined;
  return yield* need === 'head starts' ? awaitHeadStarts(context, demand) : awaitLease(context, style, demand);
}

const COMMIT: Demand = { kind: { type: 'commit', chain: false }, locks: false };

/** Waits for the scopes and sequences that deferred triggers and constraints need. Returns the error, if any. */
export function* leaseForDeferred(context: LeaseContext, style: Style): Coroutine<PgError | undefined> {
  const isGranted = context.transaction.lease.claim === undefined || takeScopes(context, COMMIT);
  const error = isGranted ? undefined : yield* awaitScopes(context, style, COMMIT);
  return error ?? (yield* sequencesFor(context, style, COMMIT));
}

/**
 * Waits until this node is the lease holder. A SERIALIZABLE transaction that may write must do so before it takes its
 * snapshot. Returns the error, if any.
 */
export function* leaseForSerializable(context: LeaseContext): Coroutine<PgError | undefined> {
  context.modes.serializableRequested();
  context.transaction.lease.beginSerializable();
  const error = takeWhole(context) ? undefined : yield* awaitWhole(context, 'extended');
  context.link.markIdle();
  return error;
}
