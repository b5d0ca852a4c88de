/**
 * Decides when the referee's state can be trusted. Its store can be emptied, restored from an old copy, or swapped for
 * another server, and a voter that has lost its votes is unsafe. Each new state therefore gets a random id, which both
 * nodes persist on their own disks. The referee votes only while its state is *sealed*: both nodes have written their
 * term and log position to it, and have switched to its id. The setup needs both nodes, but afterwards one node can use
 * the referee alone.
 *
 * Only the *keeper*, the node with the lower ID, creates and seals states. The other node therefore only uses states
 * that the keeper has used, in the same order. `test/unit/consensus/referee-setup.test.ts` covers crashes, data loss
 * and changed addresses.
 */
import type { LogIndex } from '../../runtime/ids.ts';
import { reaches } from './log-position.ts';

/** What a node persists about the referee's state in Redis: its random id, and the highest term and position seen. */
export interface RefereeRecord {
  readonly id: string | null;
  readonly term: number;
  readonly lastTerm: number;
  readonly lastIndex: LogIndex;
}

/** The referee's state as read from the store. `id` is null if the store is empty. */
export interface FoundReferee extends RefereeRecord {
  /** Whether the node with the higher ID has written its log position to this state. */
  readonly joined: boolean;
  readonly sealed: boolean;
}

export type SetupStep =
  /** Persist a new random id on this node, and then replace the referee's state with a new state that has this id. */
  | 'create'
  /**
   * Switch to the referee state that the other node has created in Redis, in three steps:
   *
   * 1. Forget the id of the previous state.
   * 2. Write this node's log position to the new state. That clears `sealed`, the flag that lets the referee vote.
   * 3. Persist the new id.
   *
   * In any other order, a crash between the steps could make a node trust `sealed` wrongly. If 3 came before 2, this
   * node might trust a flag left over from its earlier use of the same state. If 2 came before 1, the other node might
   * seal and use the new state although this node still uses the previous state.
   */
  | 'join'
  | 'seal'
  /** Delete the referee's state, so that the node with the lower ID creates a new state. */
  | 'discard'
  | 'wait'
  | 'ready';

export function nextStep(isKeeper: boolean, record: RefereeRecord, found: FoundReferee): SetupStep {
  const isKnown = found.id !== null && found.id === record.id;
  if (isKeeper) {
    if (!isKnown || hasRegressed(record, found)) return 'create';
    if (!found.joined) return 'wait';
    return found.sealed ? 'ready' : 'seal';
  }
  if (found.id === null) return 'wait';
  if (!isKnown) return 'join';
  if (hasRegressed(record, found)) return 'discard';
  if (!found.joined) return 'join';
  return found.sealed ? 'ready' : 'wait';
}

/** Whether the referee's term or position has decreased, which means that an old copy of its store was restored. */
export function hasRegressed(seen: RefereeRecord, found: RefereeRecord): boolean {
  return found.term < seen.term || !reaches(found, seen);
}
