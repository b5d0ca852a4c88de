/**
 * The events and effects of the Raft core. The core is a pure state machine that returns one batch of effects for each
 * event. It has no socket, disk, clock or random source: time arrives as `tick` events, and randomness as a seed.
 *
 * Names follow the Raft paper (Ongaro and Ousterhout 2014) and Ongaro's thesis. Section numbers refer to the thesis.
 */
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Entry, Snapshot } from './entries.ts';
import type { Floor } from './floor.ts';
import type { Message } from './messages.ts';
import type { VoterCodec } from './voter-lists.ts';

/** The state that a voter persists beside its log: currentTerm and votedFor in figure 2 of the Raft paper. */
export interface HardState {
  readonly term: number;
  readonly votedFor: NodeId | null;
}

/** The state read from storage at startup. `entries` follow `snapshot` without a gap. */
export interface Restored {
  readonly hardState: HardState;
  readonly snapshot: Snapshot | null;
  readonly entries: readonly Entry[];
}

export const EMPTY: Restored = { hardState: { term: 0, votedFor: null }, snapshot: null, entries: [] };

export interface RaftConfig {
  readonly id: NodeId;
  /** The voters, this node among them, until the log has a list of voters. */
  readonly voters: readonly NodeId[];
  /** Without it, no entry changes the voters. */
  readonly voterCodec?: VoterCodec;
  /** Nodes that get the log even if they are not voters. Only voters count toward a majority. */
  readonly observers?: readonly NodeId[];
  /**
   * The minimum number of ticks without a leader before a voter campaigns. Each actual timeout is chosen at random from
   * [electionTicks, 2 * electionTicks). A leader steps down if no majority replies within electionTicks.
   */
  readonly electionTicks: number;
  /** Ticks between a leader's heartbeats; less than electionTicks. */
  readonly heartbeatTicks: number;
  /** Ticks between heartbeats while every follower is up to date and responsive. Defaults to heartbeatTicks. */
  readonly idleHeartbeatTicks?: number;
  /** Seeds the election jitter. Nodes of one cluster need not have different seeds; the id is mixed in. */
  readonly seed: number;
  /** The maximum payload bytes in one append message. A larger entry is sent in a message of its own. */
  readonly maxBatchBytes: number;
  /** The maximum number of unacknowledged append messages to one follower. */
  readonly maxInflightBatches: number;
  /** The limit on uncommitted payload bytes, at which the leader refuses proposals. */
  readonly maxUncommittedBytes: number;
  /** The limit on unanswered readIndex requests, at which the leader refuses further requests. */
  readonly maxPendingReads: number;
  /**
   * The number of compacted entries to keep in memory, so that a follower that is slightly behind needs no snapshot.
   */
  readonly retainEntries: number;
  /**
   * Set only if this voter is a *learner*, which has no voting right yet. The value is the random name that identifies
   * its log (voting-right.ts). A learner follows the leader, but neither campaigns nor votes, and its acknowledgements
   * do not count toward a commit. The `counts` event makes it a full voter.
   */
  readonly learner?: string | undefined;
}

export const DEFAULT_LIMITS = {
  maxBatchBytes: 1 << 20,
  maxInflightBatches: 256,
  maxUncommittedBytes: 64 << 20,
  maxPendingReads: 4096,
  retainEntries: 1000,
} as const;

export type Role = 'follower' | 'preCandidate' | 'candidate' | 'leader';

export type RaftEvent =
  | { readonly type: 'tick' }
  | { readonly type: 'message'; readonly from: NodeId; readonly message: Message }
  /** Proposes an entry. `payload` is retained without a copy. `effects.proposal` of the same step has the answer. */
  | { readonly type: 'propose'; readonly payload: Uint8Array; readonly expectedTerm: number }
  /** All storage requests (`effects.persist`) up to this `seq` are durable. */
  | { readonly type: 'persisted'; readonly seq: number }
  /**
   * Requests a read index. The answer appears in `effects.reads` of this or a later step, with the same `context`. The
   * caller must keep `context` unique.
   */
  | { readonly type: 'readIndex'; readonly context: number }
  /** Replaces the log up to `index` with `state`, a snapshot of the state machine after it has applied that entry. */
  | { readonly type: 'compact'; readonly index: LogIndex; readonly state: Uint8Array }
  /** Asks the leader to transfer its leadership (section 3.10). This can fail, so watch `effects.leadership`. */
  | { readonly type: 'transferLeadership'; readonly to: NodeId }
  /** Starts an election as if the election timeout had passed, beginning with the pre-vote. */
  | { readonly type: 'campaign' }
  /**
   * The process of `voter` has ended. The event is repeated for as long as that voter is down. A false report is
   * harmless: at worst it causes an election.
   */
  | { readonly type: 'stopped'; readonly voter: NodeId }
  /** This voter has gained its voting right, and has persisted that fact. */
  | { readonly type: 'counts' }
  /**
   * This voter's disk may have been rolled back, and `floor` covers what it may have forgotten. It takes that term, and
   * helps to elect only a node whose log reaches that end. If the floor omits a voter, it elects nobody, and asks the
   * leader for a floor entry. Null withdraws the floor.
   */
  | { readonly type: 'floor'; readonly floor: Floor | null }
  | { readonly type: 'observers'; readonly observers: readonly NodeId[] }
  /**
   * Appends `payload`, which lists only this node as a voter, without a majority. Every entry that two voters have
   * committed is on both disks, so one of two loses nothing by this. The operator must ensure that the other voter does
   * not do the same.
   */
  | { readonly type: 'continueAlone'; readonly payload: Uint8Array };

/**
 * One request to storage. Its parts are written in this order: hard state, truncation, snapshot, entries. A crash may
 * leave any prefix of them. Requests are executed in the order of `seq`.
 */
export interface PersistBatch {
  /** The request's consecutive number, which the `persisted` event confirms. */
  readonly seq: number;
  readonly hardState: HardState | null;
  /** The first entry to remove. From this entry on, the log conflicts with the leader's, and was never committed. */
  readonly truncateFrom: LogIndex | null;
  /** A snapshot received from the leader. It replaces the whole log, including entries after its index. */
  readonly snapshot: Snapshot | null;
  readonly entries: readonly Entry[];
}

export interface Outgoing {
  readonly to: NodeId;
  readonly message: Message;
}

export interface Leadership {
  readonly leader: NodeId | null;
  readonly term: number;
  readonly role: Role;
  /**
   * Whether this node is the leader and accepts proposals. A new leader is ready once its state machine has received
   * the no-op entry that opens its term. By then, the state machine has also received every entry of earlier terms that
   * can ever commit.
   */
  readonly ready: boolean;
}

export type RejectReason =
  | 'not-leader'
  /** This node is the leader, but its state machine has not yet received the no-op entry that opens its term. */
  | 'not-ready'
  /** `expectedTerm` is not the leader's term. */
  | 'wrong-term'
  /** The entry changes the voters by more than one, omits the leader, or follows a change that is not committed. */
  | 'unsafe-voters'
  /** Leadership is being handed over. */
  | 'transferring'
  /** maxUncommittedBytes or maxPendingReads is reached. */
  | 'overloaded';

export type ProposalAnswer =
  | { readonly accepted: true; readonly index: LogIndex; readonly term: number }
  | {
      readonly accepted: false;
      readonly reason: RejectReason;
      readonly term: number;
      readonly leader: NodeId | null;
      /**
       * Whether the refusal is final: a proposal for `expectedTerm` that is not in this leader's log already can never
       * commit.
       *
       * This is true only if this node leads a later term and has committed that term's first entry. Terms never
       * decrease within a log, so no entry of `expectedTerm` can follow. A refusal by the leader of `expectedTerm`
       * itself, as when it is overloaded, is not final, because it may still accept a duplicate of the proposal.
       */
      readonly definitive: boolean;
    };

export type ReadAnswer =
  /** Once `index` is applied, a read sees every entry that was committed before the request (section 6.4). */
  | { readonly context: number; readonly ok: true; readonly index: LogIndex }
  | { readonly context: number; readonly ok: false; readonly reason: RejectReason; readonly leader: NodeId | null };

/**
 * The output of one step. The driver must handle it in this order:
 *
 * 1. Pass `persist` and then `compact` to storage, without waiting.
 * 2. Send `messages`.
 * 3. Deliver `install`, `committed`, `leadership` and the answers to the state machine.
 *
 * `messages` can always be sent at once. The core itself buffers the messages that depend on durable state (vote
 * requests, granted votes and acknowledgements) until the `persisted` event, so a driver cannot send them too early.
 */
export interface Effects {
  readonly messages: readonly Outgoing[];
  readonly persist: PersistBatch | null;
  /**
   * A snapshot to store after a `compact` event. Entries after the snapshot are kept. Storage need not confirm this
   * write with a `persisted` event.
   */
  readonly compact: Snapshot | null;
  /** A durable snapshot from the leader. It must replace the state machine before `committed` is applied. */
  readonly install: Snapshot | null;
  /** Entries that are committed and durable on this node, no-ops included: in order, without gaps, each once. */
  readonly committed: readonly Entry[];
  /** The new leadership state, or null if it is unchanged. */
  readonly leadership: Leadership | null;
  readonly proposal: ProposalAnswer | null;
  readonly reads: readonly ReadAnswer[];
}
