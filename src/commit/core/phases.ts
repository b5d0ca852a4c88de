// The transitions between the phases of a local transaction. coordinator.ts decides when each of them occurs.

import type { LogIndex } from '../../runtime/ids.ts';
import type { OwnTransaction, Phase } from './own-transaction.ts';

function enter(t: { phase: Phase }, phase: Phase): void {
  t.phase = phase;
}

/** PostgreSQL has prepared the transaction, so it now needs the members' votes. */
export function startCollecting(t: OwnTransaction): void {
  enter(t, 'collecting');
}

export function joinGroup(t: OwnTransaction, group: OwnTransaction): void {
  t.group = group;
  enter(t, 'grouped');
}

/** The transaction continues individually, with new timeouts. */
export function leaveGroup(t: OwnTransaction, now: number): void {
  t.group = undefined;
  t.lastProgressAt = t.lastSentAt = now;
  enter(t, t.prepared ? 'collecting' : 'preparing');
}

/** From now on, only the log can decide the outcome. A repeated proposal gets a new attempt number. */
export function propose(t: OwnTransaction, attempt: number): void {
  t.attempt = attempt;
  enter(t, 'proposing');
}

/** The caller knows that the proposal can never appear in the log, so the transaction may be aborted again. */
export function withdrawProposal(t: OwnTransaction): void {
  enter(t, 'collecting');
}

/** The log has committed a transaction, or a group with all of its transactions. */
export function decide(t: OwnTransaction, index: LogIndex, now: number): void {
  if (t.phase === 'aborting' || !t.prepared) throw new Error(`I6 violated: COMMIT(${t.gid}) while ${t.phase}`);
  for (const one of [t, ...t.members]) {
    one.index = index;
    one.lastProgressAt = now;
    enter(one, 'decided');
  }
}

/** The transaction can no longer commit, and waits for its local rollback. */
export function beginAbort(t: OwnTransaction, now: number): void {
  t.lastProgressAt = now;
  enter(t, 'aborting');
}
