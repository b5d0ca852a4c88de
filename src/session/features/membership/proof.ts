// Keeps a session from reading stale data in silence on a node that is, or may have been, excluded.
import { PgError } from '../../../runtime/errors.ts';
import { noticeResponse } from '../../../wire/backend-messages.ts';
import { settled, type ContextWith, type Coroutine } from '../../context.ts';
import { waitFor } from '../../wait.ts';
import { Frontend } from '../../../wire/codes.ts';

type ProofContext = ContextWith<'membership'>;

/**
 * Whether `awaitProof` and `refuseOrWarn` must run before the next statement. Also records whether
 * the statement runs outside the cluster.
 */
export function isMembershipInDoubt({ commits, membership }: ProofContext): boolean {
  membership.isOutside = commits.refusal() !== undefined;
  if (commits.readRefusal() !== undefined) return true;
  if (membership.isOutside) return !membership.isWarned;
  membership.isWarned = false;
  return commits.reads.provenUntil <= performance.now();
}

/** The same for a later message of a batch, which can stay open for any length of time. */
export const needsMembershipCheck = (context: ProofContext, type: number): boolean =>
  (type === Frontend.parse || type === Frontend.bind) && context.link.status !== 'E' && isMembershipInDoubt(context);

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
export function refuseOrWarn({ commits, membership, client }: ProofContext): PgError | undefined {
  const [error, cause] = [commits.readRefusal(), commits.refusal()];
  membership.isOutside = cause !== undefined;
  if (error !== undefined || cause === undefined || membership.isWarned) return error;
  membership.isWarned = true;
  const warning = new PgError('01000', 'data may be out of date: this node is not a member of the cluster now', {
    severity: 'WARNING',
    detail: cause.detail,
    hint: cause.hint,
  });
  client.push(noticeResponse(warning));
  return undefined;
}
