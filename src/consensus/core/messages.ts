/**
 * The messages between Raft voters. They are plain objects, so any structural encoding such as msgpack can carry them.
 * `term` is the sender's current term, except where noted. Section numbers refer to Ongaro's Raft thesis.
 */
import type { LogIndex } from '../../runtime/ids.ts';
import type { Entry, Snapshot } from './entries.ts';

/** Asks whether the receiver would grant a vote (section 9.6). `term` is the sender's current term plus one. */
export interface PreVote {
  readonly type: 'preVote';
  readonly term: number;
  readonly lastIndex: LogIndex;
  readonly lastTerm: number;
}

/** The reply to a PreVote. `forTerm` repeats the request's term. */
export interface PreVoteReply {
  readonly type: 'preVoteReply';
  readonly term: number;
  readonly forTerm: number;
  readonly granted: boolean;
}

export interface Vote {
  readonly type: 'vote';
  readonly term: number;
  readonly lastIndex: LogIndex;
  readonly lastTerm: number;
  /** Whether the leader requested this election. Voters then answer even though the leader is alive (section 4.2.3). */
  readonly transfer: boolean;
}

interface VoteReply {
  readonly type: 'voteReply';
  readonly term: number;
  readonly granted: boolean;
}

/**
 * Raft's AppendEntries. `commit` is the leader's commit index. The receiver commits no further than the end of
 * `entries`, because the rest of its log may differ from the leader's.
 *
 * `stored` is the last index on the leader's own disk. With two or three voters, the leader and one follower form a
 * majority. A follower that has the same entries on disk can therefore infer that they are committed.
 */
export interface Append {
  readonly type: 'append';
  readonly term: number;
  readonly prevIndex: LogIndex;
  readonly prevTerm: number;
  readonly entries: readonly Entry[];
  readonly commit: LogIndex;
  readonly stored?: LogIndex;
}

/**
 * Announces that the leader's commit index, or the last index on its disk (`stored`), has advanced while there are no
 * entries to send. The fields mean the same as in an Append. There is no reply: if the message is lost, the next append
 * or heartbeat carries the commit index.
 */
export interface Commit {
  readonly type: 'commit';
  readonly term: number;
  readonly prevIndex: LogIndex;
  readonly prevTerm: number;
  readonly commit: LogIndex;
  readonly stored?: LogIndex;
}

/**
 * Acknowledges an append or a snapshot: the sender's log is durable and matches the leader's up to `match`. `infers` is
 * set if the sender and the leader alone form a majority, so that the sender can work out the commit index itself.
 */
export interface AppendAccepted {
  readonly type: 'appendAccepted';
  readonly term: number;
  readonly match: LogIndex;
  readonly infers?: true;
}

/**
 * Rejects an append whose preceding entry is not in the follower's log. `hintIndex` and `hintTerm` identify the
 * follower's last entry that could match, so that the leader can skip a whole term per round trip (section 5.3 of the
 * Raft paper).
 */
export interface AppendRejected {
  readonly type: 'appendRejected';
  readonly term: number;
  /** The `prevIndex` of the rejected append, by which the leader recognizes a stale rejection. */
  readonly prevIndex: LogIndex;
  readonly hintIndex: LogIndex;
  readonly hintTerm: number;
}

/**
 * The leader's heartbeat. `commit` never exceeds the last index that the receiver has acknowledged. `round` increases
 * with each read request, and the reply echoes it to confirm the leadership for that read.
 */
export interface Heartbeat {
  readonly type: 'heartbeat';
  readonly term: number;
  readonly commit: LogIndex;
  readonly round: number;
  /** The committed floor entry (floor.ts) for which the receiver has asked under the name `memory`. */
  readonly floorEntry?: { readonly memory: string; readonly index: LogIndex };
}

export interface HeartbeatReply {
  readonly type: 'heartbeatReply';
  readonly term: number;
  readonly round: number;
}

/**
 * Carries a whole snapshot in one message. The state is small: mainly membership, locks and unfinished transactions.
 */
export interface InstallSnapshot {
  readonly type: 'snapshot';
  readonly term: number;
  readonly snapshot: Snapshot;
}

/**
 * Wraps a reply from a learner, a voter without a voting right. The leader uses the reply to choose what to send next,
 * and never counts it toward a majority.
 *
 * `memory` is the random name of the sender's log. If the name changes, the sender has lost the entries sent earlier.
 */
export interface Learner {
  readonly type: 'learner';
  readonly term: number;
  readonly memory: string;
  readonly reply: AppendAccepted | AppendRejected | HeartbeatReply;
  /** Asks for a floor entry (floor.ts). */
  readonly needsFloorEntry?: true;
}

/** Asks the receiver to campaign at once, in order to transfer the leadership to it (section 3.10). */
interface TimeoutNow {
  readonly type: 'timeoutNow';
  readonly term: number;
}

/**
 * Informs a leader that its term is outdated. Without this reply, a voter with a higher term would be stuck: it cannot
 * follow that leader, and the leader's followers ignore its campaigns.
 */
interface Stale {
  readonly type: 'stale';
  readonly term: number;
}

export type Message =
  | PreVote
  | PreVoteReply
  | Vote
  | VoteReply
  | Append
  | Commit
  | AppendAccepted
  | AppendRejected
  | Heartbeat
  | HeartbeatReply
  | InstallSnapshot
  | Learner
  | TimeoutNow
  | Stale;
