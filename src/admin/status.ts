import type { TableConflicts } from './conflicts.ts';
import type { ClusterEvent } from './events.ts';
import type { Totals } from './metrics.ts';
import type { LockStatus } from '../commit/core/advisory-locks.ts';
import type { LinkProtection } from '../cluster/links/peer-links.ts';
import type { LeaseStatus } from '../cluster/clients/lease-tickets.ts';
import type { InDoubt } from '../cluster/in-doubt.ts';
import type { RefereeStatus } from '../consensus/referee/referee.ts';
import type { Bypasses } from '../cluster/bypass-record.ts';
import type { ComparisonStatus } from '../comparison/comparison.ts';
import type { RecloneStatus } from '../reclone/recloner.ts';
import type { JobStatus } from '../jobs/job-center.ts';
import type { Progress } from '../cluster/catch-up/catch-up-progress.ts';
import type { Drift } from '../postgres/server-profile.ts';

/**
 * What a node knows about itself and the cluster at one moment, as `/status` shows it. Plain data: it is sent as JSON.
 */
export interface ClusterStatus {
  readonly version: string;
  readonly cluster: string;
  readonly node: number;
  /** In the decision log's election. */
  readonly role: 'leader' | 'follower' | 'candidate';
  readonly term: number;
  /** Null while there is none, or none is known. */
  readonly leader: number | null;
  /** Whether a write would be accepted now, and if not, why not, in sentences an operator understands. */
  readonly writable: boolean;
  readonly reasons: readonly string[];
  /** The decision log: the last entry that is here, and the last that is known to be decided. */
  readonly log: { readonly last: number; readonly committed: number };
  readonly nodes: readonly NodeStatus[];
  /**
   * Nodes that vote and hold no data, and whether each has been heard of within heartbeat.timeout. Not said by earlier
   * versions.
   */
  readonly witnesses?: readonly Pick<NodeStatus, 'id' | 'reachable'>[];
  /** Of the connections to the other nodes and witnesses, those that are up. Not said by earlier versions. */
  readonly links?: readonly LinkStatus[];
  /** The Redis with the third vote; null where there is none. */
  readonly referee: RefereeStatus | null;
  /** Why this node's own vote in elections does not count; null when it does. */
  readonly voiceless: string | null;
  /** Other voters that say so of theirs. */
  readonly voicelessPeers: readonly number[];
  /**
   * Nodes with data whose older proxy lets a role gain privileges in ways that this one prevents. Not said by witnesses
   * and earlier versions.
   */
  readonly insecurePeers?: readonly number[];
  readonly inDoubt: readonly InDoubt[];
  /** Not said by witnesses and earlier versions. */
  readonly lease?: LeaseStatus;
  /**
   * That clients of this node have lost since `startedAt`, by table, most first. Not said by witnesses and earlier
   * versions.
   */
  readonly conflicts?: readonly TableConflicts[];
  /** Statements that every node runs for itself, until all have. Not said by witnesses and earlier versions. */
  readonly jobs?: readonly JobStatus[];
  /** Who holds the cluster's advisory locks, and who waits for them. */
  readonly advisoryLocks: readonly LockStatus[];
  readonly postgres: PostgresStatus;
  /**
   * Transactions that wrote to its PostgreSQL past the proxy since its data were last a copy, which makes it differ
   * from the others.
   */
  readonly bypasses: Bypasses;
  /** What the comparison with the other nodes has found. Not said by witnesses and earlier versions. */
  readonly comparison?: ComparisonStatus;
  /** What is being brought in from other nodes; null when nothing is. */
  readonly catchUp: Progress | null;
  /** The copy of another node's data that is made in the place of this node's; null when none was. */
  readonly reclone: RecloneStatus | null;
  readonly clients: number;
  /**
   * Since when this node takes no clients, as an operator wants it; null while it does. Not said by witnesses and
   * earlier versions.
   */
  readonly maintenance?: string | null;
  readonly startedAt: string;
}

type LinkStatus = LinkProtection & Pick<NodeStatus, 'id'>;

/** `joining` catches up and asks for admission; `excluded` votes in elections but holds no part of new transactions. */
type MemberState = 'member' | 'joining' | 'excluded' | 'unknown';

export interface NodeStatus {
  readonly id: number;
  readonly state: MemberState;
  /** The log index of its admission; 0 before the first. */
  readonly epoch: number;
  /** Whether it has been heard of within heartbeat.timeout. */
  readonly reachable: boolean;
  /** The log index up to which its PostgreSQL has committed; null where that is not known. */
  readonly committed: number | null;
  /** Decided entries it has yet to commit. */
  readonly lag: number | null;
  /** Where applications connect, if the configuration says so. */
  readonly client: string | null;
  /** What the node says of itself. Absent while it is unreachable, and for earlier versions. */
  readonly report?: NodeDetails | undefined;
}

interface NodeDetails {
  readonly version: string;
  readonly postgresVersion: string | null;
  readonly startedAt: string;
  readonly maintenance: string | null;
  /** The fifty addresses with the most sessions. */
  readonly clients: readonly { readonly address: string; readonly sessions: number }[];
  /** Bytes of WAL that its replication slots keep. */
  readonly retainedWal: number;
  /** How its server differs from this node's. */
  readonly drift: readonly Drift[];
}

interface PostgresStatus {
  readonly state: 'up' | 'down' | 'starting';
  readonly version: string | null;
  readonly address: string;
}

/** What `/status` answers. Earlier versions did not say the additions. */
export interface StatusAnswer extends ClusterStatus {
  /** What an operator should do, in sentences, the most urgent first. */
  readonly advice: readonly string[];
  /** Such as `2 of 3 nodes`. */
  readonly headcount: string;
  /**
   * Of `inDoubt`: without a decision, and decided but yet to be committed here. `/status?brief` lists the oldest of the
   * former only.
   */
  readonly inDoubtCounts: { readonly undecided: number; readonly decided: number };
  /** The last fifty, newest first. */
  readonly events: readonly ClusterEvent[];
  /** Of this node since `startedAt`. */
  readonly totals: Totals;
}

/** How far this node's PostgreSQL is behind what is decided. */
export interface Lag {
  readonly node: number;
  /** Entries of the log; null where that can't be known. */
  readonly lag: number | null;
  readonly reason: string | null;
}

/** Answers from memory: it is asked at every poll of the status page and every health check. */
export interface StatusSource {
  status(): ClusterStatus;
  /** The same as in the status, without what grows with the work in progress: load balancers ask often. */
  readiness(): Readiness;
  lag(): Lag;
  /** For the plots. A witness has none. */
  lags?(): readonly Pick<NodeStatus, 'id' | 'lag'>[];
}

/** Whether writes are accepted here, and why not. */
export type Readiness = Pick<ClusterStatus, 'node' | 'writable' | 'reasons'> & { readonly holdsLease?: boolean };
