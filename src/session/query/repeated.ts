import { Frontend } from '../../wire/codes.ts';
import { CANCELLED, settled, uncancelled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { ProgressNotices } from '../frontend/progress-notices.ts';
import { valuesMoved } from '../features/sequences.ts';

/**
 * Errors after which a transaction may succeed as it is, whether another node's transaction overruled it or PostgreSQL
 * rolled it back. 08007, an unknown outcome, is not among them: it may have been committed.
 */
const MAY_SUCCEED = new Set(['40001', '40P01']);
/**
 * How often it is run again for want of values of a sequence, whatever the session's setting: the next ones are as many
 * as it wanted.
 */
const SEQUENCE_MOVES = 3;
/** The same for want of an advisory lock, and where it `persists`. */
const LOCK_TRIES = 10;

/**
 * Runs a statement that is the whole of an implicit transaction, and runs it again where it loses a conflict: what the
 * client would be told is held back until it is known. An error means that nothing of the statement is left in the
 * database, here or elsewhere, and the client has not learned of it either. `attempt` ends the transaction and tells
 * everything up to ReadyForQuery. It may let go of what is held: then it was the last. So does an answer that is too
 * long to be held. `persists`: what has been run is to be run again in any case; see repeatable.ts.
 */
export function* repeated(
  context: Context,
  attempt: (again: boolean) => Procedure,
  persists: () => boolean = () => false,
): Procedure {
  const { client } = context;
  yield* settled(context);
  context.cancelled = false;
  let left = context.statementRetries;
  let hasLost = false;
  let hasDeadlocked = false;
  const notices = new ProgressNotices(client, left > 0, context.wake);
  for (let moves = SEQUENCE_MOVES, tries = LOCK_TRIES, again = false; ; again = true) {
    client.hold(context.retryBytes);
    notices.beginAttempt();
    if (left > 0 && !hasLost) context.retries.runAhead();
    yield* attempt(again);
    context.retries.requireLease();
    notices.endAttempt();
    const { sqlstate = '', reports } = client.heldAnswer;
    // PREPARE TRANSACTION makes settings of the session final: a second run would start from others than the first.
    if (reports || sqlstate === '') break;
    // The session's advisory locks outlast the rollback, so the next attempt may close the same cycle.
    if (sqlstate === '40P01' && hasDeadlocked && context.advisoryIfUsed?.any === true) break;
    hasDeadlocked ||= sqlstate === '40P01';
    const lostLock = context.advisoryIfUsed?.takeUndone() === true || persists();
    if (lostLock && tries > 0 && sqlstate === '40001') tries--;
    else if (moves > 0 && (yield* valuesMoved(context))) moves--;
    else if (left > 0 && MAY_SUCCEED.has(sqlstate)) left--;
    else break;
    hasLost ||= !lostLock && sqlstate === '40001';
    yield* itsTurn(context);
    endIfCancelled(context);
    if (!mayGoOn(context)) break;
    client.discard();
    context.hooks.count('repeated');
  }
  notices.dropRepeated();
  client.release();
}

/** As PostgreSQL would while a statement waits. */
function endIfCancelled(context: Context): void {
  if (!context.cancelled) return;
  context.client.discard();
  context.sendError(CANCELLED);
  context.sendReady();
}

/** Until the next attempt may begin, or nobody wants it any more. */
function* itsTurn(context: Context): Procedure {
  yield* uncancelled(context);
  const turn = context.joinRetryQueue();
  context.waitsToRepeat = true;
  while (turn?.granted === false && mayGoOn(context)) yield;
  context.link.idleAt = performance.now();
  context.waitsToRepeat = false;
  // Nothing was under way that could have lost another conflict.
  context.aborted = undefined;
}

function mayGoOn(context: Context): boolean {
  const { commits, link, stream } = context;
  if (context.cancelled || context.terminated || stream.peek() === Frontend.terminate) return false;
  if (context.backend.isLost || link.fatal || link.status !== 'I') return false;
  return commits.refusal() === undefined && commits.readRefusal() === undefined;
}
