import type { TableConflicts } from './conflicts.ts';
import type { Finding } from './diagnosis/finding.ts';
import type { Observations } from './diagnosis/observations.ts';
import type { ClusterEvent } from './events.ts';
import type { Totals } from './metrics.ts';
import type { LockStatus } from '../commit/core/advisory-locks.ts';
import type { LinkProtection } from '../cluster/links/peer-links.ts';
import type { LeaseStatus } from '../cluster/lease/lease-tickets.ts';
import type { Impairment, Latencies } from '../cluster/core/health/report.ts';
import type { InDoubt } from '../cluster/in-doubt.ts';
import type { RefereeStatus } from '../consensus/referee/referee.ts';
import type { Bypasses } from '../cluster/bypass-record.ts';
import type { ComparisonStatus } from '../features/comparison/types.ts';
import type { RecloneStatus } from '../features/reclone/recloner.ts';
import type { JobStatus } from '../features/jobs/job-center.ts';
import type { Progress } from '../cluster/catch-up/catch-up-progress.ts';
import type { LargeTransaction } from '../replication/large-transactions.ts';
import type { Drift } from '../postgres/server-profile.ts';
import type { Build } from '../cluster/build.ts';

/**
 * A snapshot of what a node knows about itself and the cluster. `/status` sends it as JSON, so it must be plain data.
 */
export interface ClusterStatus extends Build {
  /** The protocol version that the decision log has reached. */
  readonly clusterProtocolVersion: number;
  readonly cluster: string;
  readonly node: number;
  /** This node's Raft role, which is unrelated to `followers`. */
  readonly role: 'leader' | 'follower' | 'candidate';
  readonly term: number;
  /** The Raft leader; null if this node knows of no leader. */
  readonly leader: number | null;
  /** Whether this node accepts writes. If it does not, `reasons` explains why in sentences for an operator. */
  readonly writable: boolean;
  readonly reasons: readonly string[];
  /** Set only on a follower: the reasons why it is not ready for readers. */
  readonly notFollowing?: readonly string[];
  /** The index of the last entry in this node's decision log, and of the last entry known to be decided. */
  readonly log: { readonly last: number; readonly committed: number };
  /** The nodes that can be members. */
  readonly nodes: readonly NodeStatus[];
  /** The nodes that have data but no vote. A proxy before SINCE_0_11 omits this field. */
  readonly followers?: readonly FollowerStatus[];
  /** The nodes that vote but hold no data, and whether each is reachable. */
  readonly witnesses: readonly Pick<NodeStatus, 'id' | 'reachable'>[];
  /** The established peer links, including links to witnesses. */
  readonly links: readonly LinkStatus[];
  /** The Redis server that casts the third vote in a two-node cluster; null if none is configured. */
  readonly referee: RefereeStatus | null;
  /** The voters that the decision log has recorded, with 64 for a referee; null if it has recorded none yet. */
  readonly voters?: readonly number[] | null;
  /** Why this node has no voting right in elections; null if it has that right. */
  readonly voiceless: string | null;
  /** The other voters that report having no voting right. */
  readonly voicelessPeers: readonly number[];
  /** The nodes, including this one, that do not vote until the others have confirmed their `data_dir`. */
  readonly unconfirmedCopies?: readonly number[];
  /**
   * The data nodes that run an older proxy, through which a role can escalate its privileges. Witnesses
   * omit this field.
   */
  readonly insecurePeers?: readonly number[];
  /** The nodes that are slow or lack a link, according to the leader. Witnesses omit this field. */
  readonly impairments?: readonly ImpairmentStatus[];
  readonly inDoubt: readonly InDoubt[];
  /** The progress of large transactions on this node. Witnesses omit this field. */
  readonly largeTransactions?: readonly LargeTransaction[];
  /** The state of the write lease. Witnesses omit this field. */
  readonly lease?: LeaseStatus;
  /**
   * The conflicts that this node's clients have lost since `startedAt`, by table, highest count first. Witnesses omit
   * this field.
   */
  readonly conflicts?: readonly TableConflicts[];
  /**
   * The jobs that some node has yet to finish. A job is a statement that each node runs separately. Witnesses
   * omit this field.
   */
  readonly jobs?: readonly JobStatus[];
  /** The holders and waiters of the cluster's advisory locks. */
  readonly advisoryLocks: readonly LockStatus[];
  readonly postgres: PostgresStatus;
  /**
   * The transactions that wrote directly to this node's PostgreSQL, bypassing the proxy. The other nodes lack those
   * writes. A reclone resets this field.
   */
  readonly bypasses: Bypasses;
  /** The operator's next step in an unfinished change of `cluster.secret`. */
  readonly secretChange?: string | undefined;
  /** The results of comparing this node's data with the other nodes. Witnesses omit this field. */
  readonly comparison?: ComparisonStatus;
  /** The progress of this node's catch-up; null if it is not catching up. */
  readonly catchUp: Progress | null;
  /** The state of the reclone that replaces this node's data with a copy from another node; null if there is none. */
  readonly reclone: RecloneStatus | null;
  readonly clients: number;
  /**
   * The time at which an operator put this node into maintenance; null if it is not in maintenance. Witnesses
   * omit this field.
   */
  readonly maintenance?: string | null;
  /** Whether the maintenance keeps this node out of the membership. Witnesses omit this field. */
  readonly keptOut?: boolean;
  /** Null unless the node is in maintenance or drains before a shutdown. Witnesses omit it. */
  readonly drain?: DrainStatus | null;
  readonly startedAt: string;
  /** The path of the configuration, for suggested commands. */
  readonly configFile: string;
  /** Further input of the diagnosis, whose form may change. */
  readonly observed: Observations;
}

export interface ImpairmentStatus extends Impairment {
  /** The figures of `slowness` in words. */
  readonly figures?: string | undefined;
}

export interface DrainStatus {
  /**
   * - `announcing`: health checks fail, but new clients are accepted until load balancers have noticed.
   * - `waiting`: new clients are refused, and pools have time to close their connections.
   * - `closing`: each session is terminated when its transaction ends.
   */
  readonly phase: 'announcing' | 'waiting' | 'closing';
  /** The time until the next phase; null in the last phase. */
  readonly secondsLeft: number | null;
}

type LinkStatus = LinkProtection & Pick<NodeStatus, 'id'>;

/**
 * A `joining` node is catching up or has asked for admission. An `excluded` node still votes in elections, but takes no
 * part in new transactions.
 */
type MemberState = 'member' | 'joining' | 'excluded' | 'unknown';

export interface NodeStatus {
  readonly id: number;
  readonly state: MemberState;
  /** The log index of the node's latest admission; 0 if it has never been admitted. */
  readonly epoch: number;
  /** Whether the link is up and a heartbeat has arrived within `heartbeat.timeout`. Always true for this node. */
  readonly reachable: boolean;
  /** The log index up to which the node's PostgreSQL had committed at its last heartbeat; null if unknown. */
  readonly committed: number | null;
  /** The number of decided log entries that the node has yet to commit. */
  readonly lag: number | null;
  /** The address at which applications connect to the node; null if it is not configured. */
  readonly client: string | null;
  /** The milliseconds that the node's last latency checks took. Witnesses omit this field. */
  readonly latencies?: Latencies;
  /** The highest protocol version that the node could read at its last heartbeat. */
  readonly protocolVersion?: number | undefined;
  /** The details that the node reports about itself. Absent if the node is unreachable. */
  readonly report?: NodeDetails | undefined;
}

export interface FollowerStatus extends Omit<NodeStatus, 'state' | 'epoch' | 'latencies'> {
  /** Whether it is reachable and ready for readers. A witness does not know of its maintenance. */
  readonly ready: boolean;
  /** The milliseconds for which it has lacked a commit; null if it is unreachable, or has not caught up yet. */
  readonly lagMs: number | null;
}

interface NodeDetails extends Pick<Build, 'version'> {
  readonly commit?: string | undefined;
  readonly postgresVersion: string | null;
  readonly startedAt: string;
  readonly maintenance: string | null;
  /** The fifty client addresses with the most sessions. */
  readonly clients: readonly { readonly address: string; readonly sessions: number }[];
  /** The bytes of WAL that the node's replication slots retain. */
  readonly retainedWal: number;
  /** The settings and versions that differ between that node's PostgreSQL and the local one. */
  readonly drift: readonly Drift[];
  /** The settings that the next start of that server will change. */
  readonly pendingRestart?: readonly string[];
  /** The reasons why that server or its proxy would not run after a restart. */
  readonly restartObstacles?: readonly string[];
  /** The reasons why that server has not stored changes of ALTER SYSTEM. */
  readonly refusedSettings?: readonly string[];
}

interface PostgresStatus {
  readonly state: 'up' | 'down' | 'starting';
  readonly version: string | null;
  readonly address: string;
}

/** The response to `/status`. */
export interface StatusAnswer extends ClusterStatus {
  /** What is wrong and what to do about it, causes first. */
  readonly findings: readonly Finding[];
  /** The findings as text. */
  readonly advice: readonly string[];
  /** The number of reachable members as text, such as `2 of 3 nodes`. */
  readonly headcount: string;
  /** The state of PostgreSQL as text: `up`, `down`, `not in use` or `unknown`. */
  readonly serverState: string;
  /**
   * The numbers of in-doubt transactions. The `decided` ones only have to be committed on this node. Both counts are
   * complete even in `/status?brief`, which shortens the `inDoubt` list.
   */
  readonly inDoubtCounts: { readonly undecided: number; readonly decided: number };
  /** The last fifty cluster events, newest first. */
  readonly events: readonly ClusterEvent[];
  /** This node's cumulative counts since `startedAt`. */
  readonly totals: Totals;
}

/** How far this node's PostgreSQL is behind the decision log. */
export interface Lag {
  readonly node: number;
  /** The number of decided log entries yet to be committed. Null if it is unknown, and `reason` then says why. */
  readonly lag: number | null;
  readonly reason: string | null;
}

/**
 * Supplies the node's state to the admin server. The methods must not do I/O, because they are called for every health
 * check and every poll of the status page.
 */
export interface StatusSource {
  status(): ClusterStatus;
  /**
   * Returns only the fields that health checks need. Load balancers poll often, and the cost of `status` grows with the
   * work in progress.
   */
  readiness(): Readiness;
  lag(): Lag;
  /** Returns the lag of each node, for the plots on the status page. A witness does not implement this method. */
  lags?(): readonly Pick<NodeStatus, 'id' | 'lag'>[];
}

/** Whether this node accepts writes, with the reasons if it does not. */
export type Readiness = Pick<ClusterStatus, 'node' | 'writable' | 'reasons' | 'notFollowing'> & {
  readonly holdsLease?: boolean;
  /** Whether existing sessions can write. Unlike `writable`, this stays true during a drain. */
  readonly sessionsCanWrite?: boolean;
  /** Set on a follower: whether its data is current for existing sessions, which stays true during a drain. */
  readonly sessionsCanRead?: boolean;
};
