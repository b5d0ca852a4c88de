// Delays a statement until this node has the commits that a client may already have seen on another node.
import type { PgError } from '../../../runtime/errors.ts';
import { takesSnapshot, type StatementKind } from '../../../sql/kinds.ts';
import { settled, type ContextWith, type Coroutine } from '../../context.ts';
import type { NextRequest } from '../../query/look-ahead.ts';
import { waitFor } from '../../wait.ts';

export type InFlightContext = ContextWith<'membership' | 'reads' | 'stream'>;

/**
 * Whether a commit is in flight that the client may have seen before it sent the input up to `position`. Call it only
 * after the check of the membership.
 */
export function mayMissCommits({ commits, membership, reads, stream }: InFlightContext, position: number): boolean {
  if (position <= reads.currentInput || membership.isOutside || commits.isFollower) return false;
  if (commits.reads.hasCommitsInFlight) return true;
  reads.inputIsCurrent(stream.received);
  return false;
}

/** Whether the next request must wait for the commits in flight. Of an incomplete one, only the start is decided. */
export function requestMayMissCommits(context: InFlightContext, request: NextRequest): boolean {
  const { reads, stream } = context;
  const end = stream.consumed + (request.whole ? request.size : 1);
  if (!request.whole || mayUseTablesInFlight(context, request)) return mayMissCommits(context, end);
  reads.inputIsCurrent(end);
  return false;
}

function mayUseTablesInFlight(context: InFlightContext, { showsData, statements, words }: NextRequest): boolean {
  // A Parse looks up names, although it shows no data.
  if (!showsData && !statements.some((kind) => takesSnapshot(kind) || kind.type === 'job')) return false;
  // The analysis omits temporary objects, and the objects that the transaction itself has changed.
  const { sideEffects } = context.classifier;
  if (sideEffects === undefined || context.backend.temporary.any || context.transaction.schema.any) return true;
  const { tablesInFlight } = context.commits.reads;
  const isIndependent = (kind: StatementKind, i: number): boolean => {
    const names = words[i];
    if (names === undefined || tablesInFlight.mayHaveAny(names)) return false;
    return sideEffects.readsOnlyNamed(names, kind.type !== 'read');
  };
  return words.length !== statements.length || !statements.every(isIndependent);
}

/**
 * Waits for the commits that are in flight now, on behalf of all input so far. The wait also ends if the node leaves
 * the cluster, so the caller must check the membership again.
 */
export function* awaitInFlight(context: InFlightContext): Coroutine<PgError | undefined> {
  yield* settled(context);
  const { commits, reads, stream } = context;
  const { received } = stream;
  if (!commits.reads.hasCommitsInFlight || context.link.status === 'E') {
    reads.inputIsCurrent(received);
    return undefined;
  }
  const wait = commits.reads.wait({ strict: false, after: undefined, inFlight: true }, context.wake);
  const cancel = (): void => wait.cancel();
  yield* waitFor(context, 'read barrier', { isOver: () => wait.result !== undefined, cancel, onClose: cancel });
  if (wait.result === undefined) wait.cancel();
  else if (wait.result !== 'ready') return wait.result;
  else if (commits.refusal() === undefined) reads.inputIsCurrent(received);
  return undefined;
}
