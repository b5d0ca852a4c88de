import type { Epoch, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { LogCommand, Members } from './types.ts';

/**
 * The lease holder. It is the arbiter of scopes, and runs all SERIALIZABLE transactions that write, because PostgreSQL
 * finds dangerous structures only within one server. A log entry moves the lease. When the holder's epoch ends, the
 * longest-serving member gets it.
 */
export interface Home {
  readonly node: NodeId;
  readonly epoch: Epoch;
  /**
   * Lease term: the log index at which this node became the holder. Until an entry has moved the lease it is the epoch,
   * because no node then has two terms in one epoch. A SERIALIZABLE transaction commits only in the term of its start.
   */
  readonly term: LogIndex;
}

/** Peers exchange this name, which dates from when the lease served only SERIALIZABLE. */
const LEASE_MOVE = 'serializable-home';
type LeaseMove = Extract<LogCommand, { type: typeof LEASE_MOVE }>;

/** The log entry that makes a member the lease holder. */
export const leaseMove = (node: NodeId, epoch: Epoch): LeaseMove => ({ type: LEASE_MOVE, node, epoch });
export const isLeaseMove = (command: LogCommand): command is LeaseMove => command.type === LEASE_MOVE;

/** The longest-serving member has the lowest epoch, because an epoch is the log index of its admission. */
export function eldest(members: Members): Home | undefined {
  let found: Home | undefined;
  for (const [node, epoch] of members)
    if (found === undefined || epoch < found.epoch) found = { node, epoch, term: epoch as number as LogIndex };
  return found;
}

/** True if the holder follows from the members, so that a snapshot need not store it. */
export const isDefault = (leaseHolder: Home | undefined, members: Members): boolean =>
  leaseHolder === undefined ||
  (leaseHolder.node === eldest(members)?.node && leaseHolder.term === (leaseHolder.epoch as number));
