import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { GidParts } from '../gid.ts';
import type { ClientName, ErrorReport, StatementTimes } from './types.ts';

/**
 * The phase of a local transaction's commit; coordinator.ts has a diagram. A transaction in a group stays in `grouped`
 * until the group is decided or split up.
 */
export type Phase = 'preparing' | 'collecting' | 'grouped' | 'proposing' | 'decided' | 'aborting';

/** The coordinator's state for one local transaction, or for a group of them. */
export interface OwnTransaction {
  readonly gid: Gid;
  readonly parts: GidParts;
  readonly database: string;
  readonly everywhere: boolean;
  readonly serializable: LogIndex | undefined;
  readonly dependsOn: LogIndex;
  /**
   * Whether PostgreSQL cannot prepare the transaction, so that it stays open in its session until the outcome is known
   * (docs/internals/unprepared.md).
   */
  readonly isUnprepared: boolean;
  /** The identifier from the client's own PREPARE TRANSACTION, if any. The proposal is then PARK instead of COMMIT. */
  readonly clientName: ClientName | undefined;
  /** Undefined for a group, and for the proxy's own transactions. */
  readonly times: StatementTimes | undefined;
  readonly votes: Map<NodeId, Epoch>;
  /** If this is a group, the transactions in it. Otherwise empty. */
  readonly members: readonly OwnTransaction[];
  /** The group to which this transaction belongs. */
  group: OwnTransaction | undefined;
  /**
   * If this is a group, the gids of its transactions that this node still has to commit. The last of them must be
   * committed after all the others (docs/internals/groups.md).
   */
  gidsToCommit: readonly Gid[] | undefined;
  /** Only the functions in phases.ts change it. */
  readonly phase: Phase;
  prepared: boolean;
  /**
   * The transaction's position in the order in which this node prepared transactions. An unprepared transaction gets
   * its position when its commit begins.
   */
  order: number;
  /** Whether this is an unprepared transaction whose session was lost. */
  lost: boolean;
  /**
   * The nodes whose votes for an unprepared transaction have arrived, but do not count until this node has checked that
   * the transaction is still open. These nodes must not be excluded for a late vote.
   */
  unconfirmed?: Set<NodeId>;
  /**
   * Whether the members have been asked to replay the transaction. Before that, the commit waits only for this node's
   * decoder.
   */
  announced: boolean;
  /** The time of the transaction's last progress, from which timeouts are measured. */
  lastProgressAt: number;
  /** When the resend timer last started. The announcement or proposal is resent because a broken link can lose it. */
  lastSentAt: number;
  readonly begun: number;
  /**
   * The attempt number of the latest proposal. If the leader rejects this attempt, the rejection is final, because no
   * later attempt is in flight that could still succeed.
   */
  attempt: number;
  suspected: boolean;
  answered: boolean;
  index: LogIndex;
  error: ErrorReport | undefined;
}

interface TransactionOptions {
  readonly gid: Gid;
  readonly database: string;
  readonly everywhere: boolean;
  readonly serializable?: LogIndex | undefined;
  readonly dependsOn: LogIndex;
  readonly isUnprepared?: boolean | undefined;
  readonly clientName?: ClientName | undefined;
  readonly times?: StatementTimes | undefined;
  readonly now: number;
}

export function newTransaction(begun: TransactionOptions, parts: GidParts): OwnTransaction {
  const { gid, database, everywhere, serializable, dependsOn, isUnprepared: isUnprepared = false, now } = begun;
  return {
    gid,
    parts,
    database,
    everywhere,
    serializable,
    dependsOn,
    isUnprepared,
    clientName: begun.clientName,
    times: begun.times,
    votes: new Map(),
    members: [],
    group: undefined,
    gidsToCommit: undefined,
    phase: 'preparing',
    prepared: false,
    order: Infinity,
    lost: false,
    announced: false,
    lastProgressAt: now,
    lastSentAt: now,
    begun: now,
    attempt: 0,
    suspected: false,
    answered: false,
    index: 0 as LogIndex,
    error: undefined,
  };
}

/** Creates a group, which inherits the dependencies of all its transactions. */
export function newGroup(gid: Gid, parts: GidParts, members: readonly OwnTransaction[], now: number): OwnTransaction {
  const dependsOn = Math.max(...members.map((t) => t.dependsOn)) as LogIndex;
  const everywhere = members.some((t) => t.everywhere);
  // Use the oldest lease term of the SERIALIZABLE transactions. If that term has ended, the leader rejects the group,
  // and its transactions are then proposed individually.
  const terms = members.flatMap((t) => t.serializable ?? []);
  const serializable = terms.length === 0 ? undefined : (Math.min(...terms) as LogIndex);
  const { database } = members[0];
  return {
    ...newTransaction({ gid, database, everywhere, serializable, dependsOn, now }, parts),
    members,
    gidsToCommit: members.map((t) => t.gid),
    phase: 'collecting',
    prepared: members.every((t) => t.prepared),
  };
}

/** Returns the transaction's position in this node's PREPARE order. For a group, returns the highest position in it. */
export const orderOf = (t: OwnTransaction): number => Math.max(t.order, ...t.members.map(({ order }) => order));

/** Returns the transactions for which clients are waiting: those in `t` if it is a group, or else `t` itself. */
export const clientsOf = (t: OwnTransaction): readonly OwnTransaction[] => (t.members.length > 0 ? t.members : [t]);
