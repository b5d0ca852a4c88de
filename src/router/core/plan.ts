import { PgError } from '../../runtime/errors.ts';
import { Backend } from '../../wire/codes.ts';
import { NODE_LOST, type MovableState, type ProvisionalState, type SessionState } from '../../wire/router-messages.ts';
import type { Journal, Request } from './journal.ts';

/** How a session continues on another node, given that its last announced commit has not happened. */
export type Plan =
  /** The journal's requests run again, if there are any. */
  | { readonly type: 'repeat'; readonly state: MovableState | ProvisionalState }
  /**
   * The transaction fails. With `error`, the router answers the first outstanding request itself. Otherwise the node
   * reports the failure, as it does after a lost conflict.
   */
  | {
      readonly type: 'fail';
      readonly state: MovableState | ProvisionalState;
      readonly isInBlock: boolean;
      readonly error?: PgError;
    }
  | { readonly type: 'end'; readonly error: PgError };

/**
 * What may run again. Between its two runs a transaction has no locks, and another can take them and commit. With
 * `unlocked`, a transaction therefore runs again only if its client cannot know of a lock. With `writes`, it may lose
 * the locks that its writes have taken implicitly.
 */
export type Repetition = 'nothing' | 'unlocked' | 'writes';

const cannotMove = (detail: string): PgError =>
  new PgError('57P01', 'terminating connection because its node is unavailable and the session cannot move', {
    severity: 'FATAL',
    detail,
    hint: 'Reconnect. An open transaction was rolled back.',
  });

const outcomeUnknown = (detail: string, severity = 'FATAL'): PgError =>
  new PgError('08007', 'the connection to a node was lost, and the result of the statement is not known', {
    severity,
    detail,
  });

export const CANCELLED = new PgError('57014', 'canceling statement due to user request');
const UNMATCHED = 'The router cannot tell which requests ran.';
const EXTERNAL = 'A statement has effects outside its transaction, so the router has not run it again.';

const isExternal = ({ hazards }: Request): boolean => hazards?.has('external') === true;

/** An outstanding request may also be the COMMIT of an earlier write to a foreign table, which has no gid. */
const mayActExternally = ({ outstanding, hazards }: Journal): boolean =>
  outstanding.some((request) => isExternal(request) || hazards.has('external'));

/** Returns the error that ends a session. It must not suggest a rollback if a statement may have taken effect. */
export function finalError(journal: Journal, reason: string): PgError {
  const { head, isDisabled } = journal;
  if (head?.mayHaveCommitted === true) return outcomeUnknown('A part of the request may have committed.');
  if (head?.commit !== undefined)
    return outcomeUnknown(`${reason} Ask multimaster.outcome('${head.commit.intent.gid}') later.`);
  return isDisabled || mayActExternally(journal) ? outcomeUnknown(reason) : cannotMove(reason);
}

/** Returns why a session could not move even between two transactions. */
export function obstacleOf(journal: Journal, state: SessionState): string | undefined {
  if (state.obstacle !== undefined && state.provisional === undefined) return state.obstacle;
  if (journal.isDisabled) return UNMATCHED;
  return journal.statements.isIncomplete ? 'The prepared statements of the session are too large.' : undefined;
}

/** Whether the replies to an unfinished request may have fixed a snapshot that the client relies on. */
const showsSnapshot = (journal: Journal, head: Request): boolean =>
  (journal.isInBlock && head.hasRunQuery) || head.seen.some(([type]) => type === Backend.portalSuspended);

/**
 * Whether the client may rely on the locks of a write. For answered requests, the new node is asked as well. That is
 * impossible in the middle of a request, so there any result counts, unless the transaction ends without the client.
 */
function mayKnowOfWrite({ answered = [], head, isInBlock }: Journal): boolean {
  if (answered.some(({ hasWritten }) => hasWritten)) return true;
  return head !== undefined && (isInBlock || head.isInteractive || !head.isClosed) && head.hasResults;
}

export function planMove(journal: Journal, reported: SessionState, repeats: Repetition): Plan {
  const { head, outstanding, answered, status } = journal;
  const end = (reason: string): Plan => ({ type: 'end', error: finalError(journal, reason) });
  const obstacle = obstacleOf(journal, reported) ?? (head?.mayHaveCommitted === true ? UNMATCHED : undefined);
  if (obstacle !== undefined) return end(obstacle);
  const state = reported.obstacle === undefined ? reported : reported.provisional!;
  if (head === undefined && status === 'I') return { type: 'repeat', state };

  // Until the client has a reply, it cannot rely on a lock or on a change of its session.
  const hazards = new Set([...journal.hazards, ...((head?.hasReplies === true && head.hazards) || [])]);
  const canSend = (request: Request): boolean =>
    request.isKept && !isExternal(request) && !request.isCancelled && !request.hasFailed;
  // A request that has lost two nodes may be the cause, and must not reach a third.
  const isRepeatable =
    answered !== undefined &&
    outstanding.every(canSend) &&
    !(head && (head.isRepeated || showsSnapshot(journal, head)));
  const mayRepeat = repeats === 'writes' || (repeats === 'unlocked' && !mayKnowOfWrite(journal));
  if (mayRepeat && isRepeatable && !hazards.has('lock') && !hazards.has('external')) return { type: 'repeat', state };

  if (journal.isInBlock && mayActExternally(journal)) return end(EXTERNAL);
  if (hazards.has('lasting'))
    return end('The open transaction has taken a session-level lock, or has changed the session beyond a rollback.');
  // A client that sends nothing would learn of the failure too late, and might continue its work under the lock.
  if (hazards.has('lock') && head === undefined) return end('The open transaction has taken a lock that cannot move.');
  if (head === undefined || (status !== 'I' && !head.hasReplies && outstanding.every(canSend)))
    return { type: 'fail', state, isInBlock: true };
  // If the failed request had a BEGIN, the requests behind it would run outside their transaction.
  if (outstanding.length > 1 || (head.isMixed && head.unanswered > 0))
    return end('A pipeline was in progress, and cannot run again.');
  const { isInBlock } = journal;
  if (isExternal(head)) return { type: 'fail', state, isInBlock, error: outcomeUnknown(EXTERNAL, 'ERROR') };
  return { type: 'fail', state, isInBlock, error: head.isCancelled ? CANCELLED : NODE_LOST };
}
