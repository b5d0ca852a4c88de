import type { Epoch, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Members } from './types.ts';

/**
 * The member that takes all SERIALIZABLE transactions that write: PostgreSQL finds dangerous structures among those of
 * its own server only. One that needs them takes them over, with a log entry that says so. When its epoch ends they go
 * to the member that has been one for longest.
 */
export interface Home {
  readonly node: NodeId;
  readonly epoch: Epoch;
  /**
   * A number for this time of the node's: what it has under way from an earlier one must not be committed. The log
   * entry that began it; the epoch's while none has ever been taken over, when no node has two such times in one epoch.
   */
  readonly term: LogIndex;
}

/** Epochs are numbered by the log entries that began them. */
export function eldest(members: Members): Home | undefined {
  let found: Home | undefined;
  for (const [node, epoch] of members)
    if (found === undefined || epoch < found.epoch) found = { node, epoch, term: epoch as number as LogIndex };
  return found;
}

/** Whether nothing of it has to be written down to know it again. */
export const isDefault = (home: Home | undefined, members: Members): boolean =>
  home === undefined || (home.node === eldest(members)?.node && home.term === (home.epoch as number));
