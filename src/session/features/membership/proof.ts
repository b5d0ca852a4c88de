// Keeps a session from reading stale data in silence on a node that is, or may have been, excluded, or on a follower
// that lags too much.
import { PgError } from '../../../runtime/errors.ts';
import { takesSnapshot } from '../../../sql/kinds.ts';
import { noticeResponse } from '../../../wire/backend-messages.ts';
import { settled, type Coroutine } from '../../context.ts';
import { waitFor } from '../../wait.ts';
import type { NextRequest } from '../../query/look-ahead.ts';
import { awaitInFlight, mayMissCommits, type InFlightContext } from '../reads/in-flight.ts';
import { awaitMembership, needsMembership, type ReadmissionContext } from './readmission.ts';

type ProofContext = ReadmissionContext & InFlightContext;

/** Returns the reason why this node's data may be out of date, if it may. */
const whyOutdated = (commits: ProofContext['commits']): PgError | undefined =>
  commits.isFollower ? commits.lagError?.() : commits.refusal();

/**
 * Whether `awaitProof` and `refuseOrWarn` must run before the next statement. Also records whether
 * the statement runs outside the cluster.
 */
export function isMembershipInDoubt({ commits, membership }: ProofContext): boolean {
  membership.isOutside = whyOutdated(commits) !== undefined;
  if (commits.readRefusal() !== undefined) return true;
  if (membership.isOutside) return !membership.isWarned;
  membership.isWarned = false;
  return commits.reads.provenUntil <= performance.now();
}

/**
 * Whether `awaitCurrentData` must run before the statement in the current message. A batch can
 * stay open for any length of time, so the check at its start does not suffice.
 */
export const mayReadOldData = (context: ProofContext): boolean =>
  context.link.status !== 'E' && (isMembershipInDoubt(context) || mayMissCommits(context, context.stream.consumed));

/** Waits until a statement in a batch sees whatever any client has seen. Returns the error that refuses it, if any. */
export function* awaitCurrentData(context: ProofContext): Coroutine<PgError | undefined> {
  const position = context.stream.consumed;
  while (!context.phase.isAborted()) {
    const refusal = (yield* awaitProof(context)) ?? (context.phase.isAborted() ? undefined : refuseOrWarn(context));
    if (refusal !== undefined || context.phase.isAborted() || !mayMissCommits(context, position)) return refusal;
    const error = yield* awaitInFlight(context);
    if (error !== undefined) return error;
  }
  return undefined;
}

/**
 * Whether a request returns or uses data, so that `reads.outside_cluster` applies to it. A node outside the cluster
 * refuses a write for its own reason.
 */
export const usesData = ({ whole, showsData, statements }: NextRequest): boolean =>
  !whole ||
  (showsData && (statements.length === 0 || !statements.every((one) => !takesSnapshot(one) || needsMembership(one))));

/** If the node refuses reads, waits for its readmission. Its catch-up aborts a transaction that blocks it. */
export function* awaitReadable(context: ProofContext): Coroutine<PgError | undefined> {
  if (context.readmissionTimeout === undefined || context.commits.readRefusal() === undefined) return undefined;
  return (yield* awaitMembership(context)) ?? (yield* awaitProof(context));
}

/** Waits until this node either has proved that it is still a member, or knows that it cannot. */
export function* awaitProof(context: ProofContext): Coroutine<PgError | undefined> {
  const { commits, phase } = context;
  const arrivedAt = performance.now();
  yield* settled(context);
  while (commits.reads.provenUntil <= arrivedAt && commits.refusal() === undefined && !phase.isAborted()) {
    const wait = commits.reads.wait({ strict: false, after: undefined, proof: true }, context.wake);
    const onClose = (): void => wait.cancel();
    const error = yield* waitFor(context, 'membership proof', { isOver: () => wait.result !== undefined, onClose });
    if (wait.result === undefined) wait.cancel();
    if (error !== undefined) return error;
  }
  return undefined;
}

/**
 * Applies `reads.outside_cluster` after `awaitProof`: returns the error for a read, or warns the client once for each
 * outage.
 */
export function refuseOrWarn(context: ProofContext): PgError | undefined {
  const error = context.commits.readRefusal();
  if (error === undefined) warnIfOutside(context);
  else context.membership.isOutside = true;
  return error;
}

export function warnIfOutside({ commits, membership, client }: ProofContext): void {
  const cause = whyOutdated(commits);
  membership.isOutside = cause !== undefined;
  if (cause === undefined || membership.isWarned) return;
  membership.isWarned = true;
  const state = commits.isFollower ? 'this follower lags too much' : 'this node is not a member of the cluster now';
  const warning = new PgError('01000', `data may be out of date: ${state}`, {
    severity: 'WARNING',
    detail: cause.detail,
    hint: commits.isFollower ? undefined : cause.hint,
  });
  client.push(noticeResponse(warning));
}
