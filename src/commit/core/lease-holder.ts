import type { Epoch, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { LogCommand, Members } from './types.ts';

/**
 * The lease holder. It is the arbiter of scopes, and runs all SERIALIZABLE transactions that write, because PostgreSQL
 * detects serialization anomalies only within one server. A log entry moves the lease. When the holder's epoch ends,
 * the longest-serving member gets the lease.
 */
export interface LeaseHolder {
  readonly node: NodeId;
  readonly epoch: Epoch;
  /**
   * The lease term, normally the log index at which this node became the lease holder. A SERIALIZABLE transaction can
   * commit only in the lease term in which it began.
   *
   * If no log entry has ever moved the lease, the value is the node's epoch instead. Without such entries, the lease
   * moves only when its holder's epoch ends, so the epoch also identifies the lease term.
   */
  readonly term: LogIndex;
}

/** The type of the log entry that moves the lease. "Home" means lease holder; the name stays for older proxies. */
const LEASE_MOVE = 'serializable-home';
type LeaseMove = Extract<LogCommand, { type: typeof LEASE_MOVE }>;

/** The log entry that makes a member the lease holder. */
export const leaseMove = (node: NodeId, epoch: Epoch): LeaseMove => ({ type: LEASE_MOVE, node, epoch });
export const isLeaseMove = (command: LogCommand): command is LeaseMove => command.type === LEASE_MOVE;

/** Returns the longest-serving member. It has the lowest epoch, because an epoch is the log index of an admission. */
export function longestServingMember(members: Members): LeaseHolder | undefined {
  let found: LeaseHolder | undefined;
  for (const [node, epoch] of members)
    if (found === undefined || epoch < found.epoch) found = { node, epoch, term: epoch as number as LogIndex };
  return found;
}

/** Whether the lease holder can be derived from the list of members, so that a snapshot need not store it. */
export const isDefaultLeaseHolder = (leaseHolder: LeaseHolder | undefined, members: Members): boolean =>
  leaseHolder === undefined ||
  (leaseHolder.node === longestServingMember(members)?.node && leaseHolder.term === (leaseHolder.epoch as number));
