import type { CommitProgress } from '../../commit/core/commit-progress.ts';
import type { DecidedCommit, DueCommit } from '../../commit/core/commit-queue.ts';
import type { CoordinatorEffect, CoordinatorEvent, CoordinatorSettings } from '../../commit/core/coordinator.ts';
import type { LogSnapshot } from '../../commit/core/log-state.ts';
import type { ParticipantEffect, ParticipantEvent } from '../../commit/core/participant.ts';
import type { LogCommand, LogEntry, SettingValues } from '../../commit/core/types.ts';
import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Founders, VoterState } from '../../consensus/core/voting-right.ts';
import type { SchemaUseEvent } from '../../commit/core/schema-order.ts';
import type { PeerMessage } from '../messages.ts';
import type { GroupLimits } from './announcements.ts';
import type { Finished, FinishRequest } from './finisher.ts';
import type { CheckedEvent, CheckEffect } from './health/checks.ts';
import type { HealthSettings } from './health/report.ts';
import type { TestedEvent, TestEffect } from './health/shortages.ts';
import type { LeaderSettings } from './leader-duties.ts';
import type { LeaseAgentEffect, LeaseAgentEvent } from './lease/lease-agent.ts';
import type { LockEffect, LockRequest } from './lock-agent.ts';
import type { LeaseNodeSettings } from './lease/settings.ts';
import type { ConfirmLeadership, LeadershipConfirmed } from './proof/messages.ts';

/** What this node's configuration file says about the cluster's settings. */
export interface FileSettings {
  /** The same object until the file's values change. */
  readonly values: SettingValues;
  readonly defaults: SettingValues;
  /** The settings whose recorded value a node cannot apply unless its own file has it. */
  readonly fixed: readonly string[];
  /** The shorter of the file's and the recorded `heartbeat.timeout`. `NodeSettings` has the longer one. */
  readonly shorterTimeout: number;
}

/** In milliseconds. Both can change at any time. */
export interface FollowerSettings {
  readonly maxLag: number;
  readonly maxReplayDelay: number;
}

/** Asks the leader for its read index. The event `read-index` has the answer, if there is one. */
export interface ReadIndexRequest {
  readonly type: 'read-index';
  readonly askedAt: number;
}

export interface ReadIndexAnswer extends ReadIndexRequest {
  readonly index: LogIndex;
}

export interface NodeSettings extends CoordinatorSettings, LeaderSettings, LeaseNodeSettings {
  /** The data nodes that can be members, which includes this node unless it is a follower. */
  readonly nodes: readonly NodeId[];
  readonly followers?: readonly NodeId[];
  /** Set if this node is a follower. */
  readonly follower?: FollowerSettings | undefined;
  /** The number of recent commits whose gids `LogState` keeps. Tests lower it to reach rare cases. */
  readonly recentCommits?: number;
  /** The milliseconds after which the main writer gets the leadership and the lease. 0 disables that. */
  readonly followWriter?: number;
  /** Overrides the default limits of a group. */
  readonly groups?: GroupLimits;
  /** Without these settings, the node neither measures nor reports its health. */
  readonly health?: HealthSettings | undefined;
  /** Without this, the node takes no part in the agreement on the cluster's settings. */
  readonly file?: FileSettings | undefined;
}

/**
 * The state of a node in the cluster:
 *
 * - `recovering`: the node does not know which commits its PostgreSQL lacks. The server is down, its state must be read
 *   again, or the node has received a Raft snapshot in place of log entries.
 * - `catching-up`: PostgreSQL's state is known, and log entries remain to be committed. A follower stays in this state.
 * - `joining`: the node has caught up, and has asked the leader for an ADMIT entry.
 * - `member`: the node votes and accepts writes.
 * - `fenced`: an invariant was violated, and the node no longer takes part.
 */
export type NodeState = 'recovering' | 'catching-up' | 'joining' | 'member' | 'fenced';

type From<Event, Type> = Extract<Event, { type: Type }>;

export type NodeEvent =
  /** The next committed entry of the log. */
  | { readonly type: 'entry'; readonly entry: LogEntry }
  /** The leader's snapshot replaces all entries up to its index. */
  | { readonly type: 'install'; readonly snapshot: LogSnapshot }
  | { readonly type: 'leadership'; readonly leader: NodeId | null; readonly term: number; readonly ready: boolean }
  /**
   * Raft has refused the `append` at `index`: this node is no longer the leader of that term, is transferring the
   * leadership, or has too many entries in progress. If `index` is missing, the node accepts no more proposals in this
   * term, even if it remains the leader.
   */
  | { readonly type: 'append-refused'; readonly index?: LogIndex | undefined }
  | { readonly type: 'message'; readonly from: NodeId; readonly message: PeerMessage }
  | { readonly type: 'link-up'; readonly peer: NodeId }
  /** Appends a VOTERS entry, if this node is the leader. node-list.ts decides on the list. */
  | { readonly type: 'change-voters'; readonly voters: readonly NodeId[] }
  /** Appends a no-op, if this node is the leader. It serves as a floor entry (consensus/core/floor.ts). */
  | { readonly type: 'append-no-op' }
  /**
   * The peer's proxy is not running. The event is repeated while that lasts. A false report loses no data. It causes
   * the peer's exclusion, after which the peer's reads can be stale until its membership proof ends.
   */
  | { readonly type: 'peer-stopped'; readonly peer: NodeId }
  /**
   * The log on disk is confirmed to belong to this node. `memory` is the voter state stored with that log. If it
   * includes the voting right, the node may take part in elections. Otherwise the node starts to request that right.
   */
  | { readonly type: 'voting'; readonly memory: VoterState }
  /**
   * The state of the local PostgreSQL, read while this proxy ran nothing else there.
   *
   * - `committed`: the log index up to which every entry is committed.
   * - `progress`: how far the commits of the entries after that index have come.
   * - `prepared`: the cluster's prepared transactions, each with its database.
   */
  | {
      readonly type: 'postgres-up';
      readonly committed: LogIndex;
      readonly progress: CommitProgress;
      readonly prepared: ReadonlyMap<Gid, string>;
    }
  | { readonly type: 'postgres-down' }
  /**
   * Reports why this node must refuse its clients' writes, such as a missing replication slot. `problem` is undefined
   * if writes can be replicated. The event may arrive before `postgres-up`.
   *
   * The node must be admitted even with such a problem, or it could deadlock. Creating a slot waits for all prepared
   * transactions, and those of the node's previous epoch may stay prepared until a new admission ends that epoch.
   */
  | { readonly type: 'readiness'; readonly problem: string | undefined }
  /**
   * Reports whether the donors have discarded history that this node needs. If so, the node must not be a member,
   * because it would only block commits.
   */
  | { readonly type: 'history-gone'; readonly isLost: boolean }
  /** The proxy is shutting down. The node stops accepting writes, and requests its own exclusion. */
  | { readonly type: 'leave' }
  /** Reports whether an operator wants this node to stay out of the membership. It continues to catch up. */
  | { readonly type: 'keep-out'; readonly isKeptOut: boolean }
  | CheckedEvent
  | TestedEvent
  | LeadershipConfirmed
  | ReadIndexAnswer
  | { readonly type: 'committed'; readonly index: LogIndex }
  /** A locally committed entry has notifications, which every node delivers when all members have committed it. */
  | { readonly type: 'notifies'; readonly index: LogIndex }
  /** Without clients, the node's votes promise that the origin commits first. A session must begin after this event. */
  | { readonly type: 'clients'; readonly mayBePresent: boolean }
  /** The machine may have been suspended, so that the monotonic clock has missed some time. */
  | { readonly type: 'resumed' }
  | From<CoordinatorEvent, 'member-committed'>
  /**
   * The answer to `gap`: all COMMIT entries after `from` and up to `to`, rebuilt from a donor's history. An entry's
   * `dependsOn` may be higher than it was in the log, but never exceeds the index of the preceding COMMIT.
   */
  | {
      readonly type: 'gap-filled';
      readonly from: LogIndex;
      readonly to: LogIndex;
      readonly entries: readonly DecidedCommit[];
    }
  | From<ParticipantEvent, 'applied' | 'blocked' | 'caught-up'>
  | { readonly type: 'rolled-back'; readonly gid: Gid }
  /** The decoder of this database is making progress on a transaction that is not fully decoded yet. */
  | { readonly type: 'decoding'; readonly database: string }
  /** A large part of a prepared transaction is decoded. The members can begin to replay it while decoding continues. */
  | { readonly type: 'partly-decoded'; readonly gid: Gid; readonly database: string }
  | {
      readonly type: 'decoded';
      readonly gid: Gid;
      readonly database: string;
      readonly data: Uint8Array | undefined;
      /** Whether the transaction must stay out of groups. */
      readonly alone: boolean;
    }
  | Omit<From<CoordinatorEvent, 'begin'>, 'dependsOn' | 'now'>
  | LeaseAgentEvent
  | SchemaUseEvent
  | FinishRequest
  | { readonly type: 'prepared'; readonly gid: Gid }
  | From<CoordinatorEvent, 'prepare-failed' | 'prepare-unknown' | 'still-held' | 'lost' | 'abort'>
  /** A local session's request about advisory locks. */
  | { readonly type: 'lock-request'; readonly request: LockRequest }
  /** The grant of an advisory lock expired before it could be delivered to the session. */
  | { readonly type: 'lock-late'; readonly session: number }
  /**
   * The answer to the effect `confirm-locks`, which checks that this node is still a member and may keep its advisory
   * locks. `index` is Raft's read index, and `sentAt` is the time of the request.
   */
  | { readonly type: 'locks-confirmed'; readonly sentAt: number; readonly index: LogIndex }
  /** The timer that the effect `wake` requested has fired. */
  | { readonly type: 'wake' }
  /** The periodic tick, with monotonic and wall-clock milliseconds. `wall` is used only for timestamps. */
  | { readonly type: 'tick'; readonly now: number; readonly wall: number };

export type NodeEffect =
  | { readonly type: 'send'; readonly to: NodeId; readonly message: PeerMessage }
  /**
   * Appends an entry at exactly `index`, as the leader of `term`. If Raft refuses the entry, the remaining `append`
   * effects of the same step must be skipped.
   */
  | {
      readonly type: 'append';
      readonly term: number;
      readonly index: LogIndex;
      readonly command: LogCommand | undefined;
    }
  /**
   * Runs COMMIT PREPARED after all earlier `commit` effects. For an unprepared transaction, its session runs COMMIT
   * instead. A group may be prepared locally as several transactions; its entry counts as committed once they all are.
   * The event `committed` reports completion.
   */
  | { readonly type: 'commit'; readonly entry: DueCommit }
  | From<CoordinatorEffect, 'answer' | 'confirm-held' | 'release' | 'rollback-prepared'>
  | From<ParticipantEffect, 'apply' | 'cancel-apply' | 'overrule-backend' | 'missing'>
  /**
   * Waits until this proxy has nothing running in PostgreSQL, and then reads again what is committed and prepared
   * there. The result arrives as the event `postgres-up` or `postgres-down`.
   */
  | { readonly type: 'recover' }
  /**
   * Requests from a donor the COMMIT entries that were compacted before this node read them. PostgreSQL has committed
   * up to `from`, and the log resumes after `to`. The node stays in recovery until `gap-filled` arrives, and repeats
   * the request if the range changes.
   *
   * If no donor's history goes back to `from`, the node needs a reclone, which gives it a new committed index.
   */
  | { readonly type: 'gap'; readonly from: LogIndex; readonly to: LogIndex }
  | LockEffect
  | LeaseAgentEffect
  | Finished
  | CheckEffect
  | TestEffect
  | ConfirmLeadership
  | ReadIndexRequest
  /** Transfers the Raft leadership. The transfer may fail. */
  | { readonly type: 'hand-over'; readonly to: NodeId; readonly isMainWriter?: true }
  /** Sets the timer for the event `wake` to `after` milliseconds, replacing any earlier timer. Undefined cancels it. */
  | { readonly type: 'wake'; readonly after: number | undefined }
  | { readonly type: 'members-changed' }
  /** This node has gained its voting right. The right must be persisted before Raft uses it. */
  | { readonly type: 'counts'; readonly founders: Founders | null }
  | { readonly type: 'fenced'; readonly reason: string };
