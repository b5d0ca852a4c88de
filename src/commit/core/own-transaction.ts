import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { GidParts } from '../gid.ts';
import type { ClientName, ErrorReport } from './types.ts';

/**
 * See the diagram in coordinator.ts. `grouped`: its group goes through the phases in its place, until that is decided
 * or dissolved.
 */
export type Phase = 'preparing' | 'collecting' | 'grouped' | 'proposing' | 'decided' | 'aborting';

/** What the coordinator knows of one transaction of this node's, or of a group of them. */
export interface OwnTransaction {
  readonly gid: Gid;
  readonly parts: GidParts;
  readonly database: string;
  readonly everywhere: boolean;
  readonly serializable: LogIndex | undefined;
  readonly dependsOn: LogIndex;
  /**
   * It is not prepared: its session holds it open until the outcome is known, and then ends it
   * (docs/internals/unprepared.md).
   */
  readonly held: boolean;
  /** Its client has prepared it: the log is to park it under this name, not to commit it. */
  readonly parkAs: ClientName | undefined;
  readonly votes: Map<NodeId, Epoch>;
  /** Of a group: its transactions. */
  readonly members: readonly OwnTransaction[];
  /** The group that it goes with. */
  group: OwnTransaction | undefined;
  /**
   * Of a group: under which names it is still to be committed here, the last of them at the end
   * (docs/internals/groups.md).
   */
  left: readonly Gid[] | undefined;
  phase: Phase;
  prepared: boolean;
  /** When it was prepared, in the order of this node; of one that is held, when it was about to be. */
  order: number;
  /** Of one that is held: it went with its session. */
  lost: boolean;
  /** Of one that is held: members whose votes wait for its session, so that they are not the slow ones. */
  unconfirmed?: Set<NodeId>;
  /** Whether the members can have heard of it. Until then nobody but this node's own decoder is waited for. */
  announced: boolean;
  /** When it was last heard to get on, for the timeouts. */
  since: number;
  /** When something was last sent that may have been lost with a link. */
  sent: number;
  readonly begun: number;
  /** The number of the last proposal. A refusal of that one is final, as none can still be on its way behind it. */
  attempt: number;
  suspected: boolean;
  answered: boolean;
  index: LogIndex;
  error: ErrorReport | undefined;
}

interface Begun {
  readonly gid: Gid;
  readonly database: string;
  readonly everywhere: boolean;
  readonly serializable?: LogIndex | undefined;
  readonly dependsOn: LogIndex;
  readonly held?: boolean | undefined;
  readonly parkAs?: ClientName | undefined;
  readonly now: number;
}

export function newTransaction(begun: Begun, parts: GidParts): OwnTransaction {
  const { gid, database, everywhere, serializable, dependsOn, held = false, now } = begun;
  return {
    gid,
    parts,
    database,
    everywhere,
    serializable,
    dependsOn,
    held,
    parkAs: begun.parkAs,
    votes: new Map(),
    members: [],
    group: undefined,
    left: undefined,
    phase: 'preparing',
    prepared: false,
    order: Infinity,
    lost: false,
    announced: false,
    since: now,
    sent: now,
    begun: now,
    attempt: 0,
    suspected: false,
    answered: false,
    index: 0 as LogIndex,
    error: undefined,
  };
}

/** It can have seen what any of its members can have seen. */
export function newGroup(gid: Gid, parts: GidParts, members: readonly OwnTransaction[], now: number): OwnTransaction {
  const dependsOn = Math.max(...members.map((t) => t.dependsOn)) as LogIndex;
  const everywhere = members.some((t) => t.everywhere);
  // If it is of several terms it is refused, and each is judged alone.
  const terms = members.flatMap((t) => t.serializable ?? []);
  const serializable = terms.length === 0 ? undefined : (Math.min(...terms) as LogIndex);
  const { database } = members[0];
  const group: OwnTransaction = {
    ...newTransaction({ gid, database, everywhere, serializable, dependsOn, now }, parts),
    members,
    left: members.map((t) => t.gid),
    phase: 'collecting',
    prepared: members.every((t) => t.prepared),
  };
  for (const t of members) {
    t.group = group;
    t.phase = 'grouped';
  }
  return group;
}

/** Of a group: that of its last one. */
export const orderOf = (t: OwnTransaction): number => Math.max(t.order, ...t.members.map(({ order }) => order));

/** Those with a client that waits. */
export const clientsOf = (t: OwnTransaction): readonly OwnTransaction[] => (t.members.length > 0 ? t.members : [t]);
