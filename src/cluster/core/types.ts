import type { CommitProgress } from '../../commit/core/commit-progress.ts';
import type { DecidedCommit, DueCommit } from '../../commit/core/commit-queue.ts';
import type { CoordinatorEffect, CoordinatorEvent, CoordinatorSettings } from '../../commit/core/coordinator.ts';
import type { LogSnapshot } from '../../commit/core/log-state.ts';
import type { ParticipantEffect, ParticipantEvent } from '../../commit/core/participant.ts';
import type { LogCommand, LogEntry } from '../../commit/core/types.ts';
import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Founders, VoterState } from '../../consensus/core/voting-right.ts';
import type { PeerMessage } from '../messages.ts';
import type { GroupLimits } from './announcements.ts';
import type { Finished, FinishRequest } from './finisher.ts';
import type { LeaderSettings } from './leader-duties.ts';
import type { LeaseAgentEffect, LeaseAgentEvent } from './lease/lease-agent.ts';
import type { LockEffect, LockRequest } from './lock-agent.ts';
import type { LeaseNodeSettings } from './lease/settings.ts';

export interface NodeSettings extends CoordinatorSettings, LeaderSettings, LeaseNodeSettings {
  /** All data nodes, including this node. */
  readonly nodes: readonly NodeId[];
  /** The number of recent commits whose gids `LogState` keeps. Tests lower it to reach rare cases. */
  readonly recentCommits?: number;
  /** Overrides the default limits of a group. */
  readonly groups?: GroupLimits;
}

/**
 * The state of a node in the cluster:
 *
 * - `recovering`: PostgreSQL is down or must be scanned again, or a snapshot hides which commits it lacks.
 * - `catching-up`: PostgreSQL's state is known, and log entries remain to be committed.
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
  /**
   * The peer's proxy is not running. The event is repeated while that lasts. A false report is safe: it only causes the
   * peer's exclusion.
   */
  | { readonly type: 'peer-stopped'; readonly peer: NodeId }
  /**
   * The log on disk is confirmed to belong to this node. The node may take part in elections if its voter state
   * (`memory`) has the voting right, and otherwise starts to obtain that right.
   */
  | { readonly type: 'voting'; readonly memory: VoterState }
  /**
   * The result of a scan of PostgreSQL, taken while this proxy ran nothing else there. All entries up to `committed`
   * are committed, and `progress` describes the later entries. `prepared` maps the cluster's prepared transactions to
   * their databases.
   */
  | {
      readonly type: 'postgres-up';
      readonly committed: LogIndex;
      readonly progress: CommitProgress;
      readonly prepared: ReadonlyMap<Gid, string>;
    }
  | { readonly type: 'postgres-down' }
  /**
   * `problem` is the reason why local writes could not be replicated and must be refused, or undefined if there is
   * none. The event may arrive before `postgres-up`. A node with such a problem can still become a member, and may need
   * to: its admission ends its previous epoch, which resolves that epoch's in-doubt transactions.
   */
  | { readonly type: 'readiness'; readonly problem: string | undefined }
  /**
   * Reports whether the donors have discarded history that this node needs. If so, the node must not be a member,
   * because it would only block commits.
   */
  | { readonly type: 'history-gone'; readonly isLost: boolean }
  /** The proxy is shutting down. The node stops accepting writes, and requests its own exclusion. */
  | { readonly type: 'leave' }
  | { readonly type: 'committed'; readonly index: LogIndex }
  | From<CoordinatorEvent, 'member-committed'>
  /**
   * The answer to `gap`: all COMMIT entries after `from` and up to `to`, from a donor's history. An entry's `dependsOn`
   * may be higher than the original value, up to the index of the preceding COMMIT.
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
  | FinishRequest
  | { readonly type: 'prepared'; readonly gid: Gid }
  | From<CoordinatorEvent, 'prepare-failed' | 'prepare-unknown' | 'still-held' | 'lost' | 'abort'>
  /** A local session's request about advisory locks. */
  | { readonly type: 'lock-request'; readonly request: LockRequest }
  /** The grant of an advisory lock could not be delivered to the session, because its time `until` had passed. */
  | { readonly type: 'lock-late'; readonly session: number }
  /** The answer to `confirm-locks`. */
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
  | { readonly type: 'append'; readonly term: number; readonly index: LogIndex; readonly command: LogCommand }
  /**
   * Runs COMMIT PREPARED after all earlier `commit` effects. For an unprepared transaction, its session runs COMMIT
   * instead. If a group is prepared locally as several transactions, the entry counts as committed only with the last
   * of them. The answer is `committed`.
   */
  | { readonly type: 'commit'; readonly entry: DueCommit }
  | From<CoordinatorEffect, 'answer' | 'confirm-held' | 'release' | 'rollback-prepared'>
  | From<ParticipantEffect, 'apply' | 'cancel-apply' | 'overrule-backend' | 'missing'>
  /**
   * Scans PostgreSQL again, once this proxy runs nothing else there. The answer is `postgres-up` or `postgres-down`.
   */
  | { readonly type: 'recover' }
  /**
   * Requests the COMMIT entries between `from` and `to` from a donor. The log was compacted up to `to` before this node
   * read it, and PostgreSQL has committed only up to `from`. The node stays in recovery until `gap-filled` arrives. The
   * effect is repeated if the gap changes. If no donor's history goes back to `from`, the node needs a reclone, after
   * which it reports a new committed index.
   */
  | { readonly type: 'gap'; readonly from: LogIndex; readonly to: LogIndex }
  | LockEffect
  | LeaseAgentEffect
  | Finished
  /** Sets the timer for the event `wake` to `after` milliseconds, replacing any earlier timer. Undefined cancels it. */
  | { readonly type: 'wake'; readonly after: number | undefined }
  | { readonly type: 'members-changed' }
  /** This node has gained its voting right. The right must be persisted before Raft uses it. */
  | { readonly type: 'counts'; readonly founders: Founders | null }
  | { readonly type: 'fenced'; readonly reason: string };
