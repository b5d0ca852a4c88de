/**
 * A floor covers the votes and acknowledgements that a voter may have forgotten, because its disk was rolled back.
 * Each was given to a candidate or leader, whose own position is at least as far. docs/internals/recovery.md has the
 * argument.
 */
import { REFEREE, logIndex, type LogIndex, type NodeId } from '../../runtime/ids.ts';
import { furthest, type LogPosition } from './log-position.ts';

export interface Floor extends LogPosition {
  /** The peers for which this floor covers what was given to them. */
  readonly peers: readonly NodeId[] | 'all';
}

const START: LogPosition = { term: 0, lastTerm: 0, lastIndex: logIndex(0) };

/** `positions` are those that the peers have presented since this voter started. */
export function floorOf(positions: ReadonlyMap<NodeId, LogPosition | undefined>): Floor {
  const position = positions.values().reduce<LogPosition>((far, one) => furthest(far, one ?? START), START);
  return { ...position, peers: [...positions.keys()] };
}

/**
 * A floor entry is one that the leader has appended since this voter started, and that a majority has stored without
 * this voter. That majority refuses every earlier leader and candidate.
 */
export const floorAtEntry = (term: number, index: LogIndex): Floor => ({
  term,
  lastTerm: term,
  lastIndex: index,
  peers: 'all',
});

/** Whether one of `others` may still count something that this voter has forgotten. The referee never campaigns. */
export const isPartial = ({ peers }: Floor, others: readonly NodeId[]): boolean =>
  peers !== 'all' && others.some((voter) => voter !== REFEREE && !peers.includes(voter));
