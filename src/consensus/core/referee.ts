/**
 * The referee is a voter without a log, which gives a cluster of two nodes its third vote. It needs only a store that
 * can update a few numbers atomically: its term, its vote, and the *position* (term and index) of its last entry.
 *
 * By Raft's Log Matching property, a position identifies an entry and all entries before it. The referee can therefore
 * act as a follower whose log ends at that position; docs/internals/referee.md has the full argument. This file is the
 * pure part. It translates Raft messages into requests to the store, and the answers back into Raft messages.
 */
import type { LogIndex } from '../../runtime/ids.ts';
import type { Message } from './messages.ts';

/** A request from a node's Raft core to the referee. */
export type RefereeRequest =
  | { readonly op: 'preVote'; readonly term: number; readonly lastTerm: number; readonly lastIndex: LogIndex }
  | {
      readonly op: 'vote';
      readonly term: number;
      readonly lastTerm: number;
      readonly lastIndex: LogIndex;
      readonly transfer: boolean;
    }
  | {
      /** Asks the referee to confirm this node as the leader of `term`, and to advance its position to `index`. */
      readonly op: 'lead';
      readonly term: number;
      /** The last entry of `term` that is durable on the leader's own disk, or 0 if there is none yet. */
      readonly index: LogIndex;
      /** The leader's latest heartbeat number. The reply echoes it, to confirm the leadership for pending reads. */
      readonly round: number;
    };

/**
 * The referee's answer to a request. The verdicts are:
 *
 * - `yes`: the vote is granted, or the leadership is confirmed.
 * - `no`: the vote is refused, or the leader's term is older than `term`.
 * - `held`: the candidate is ignored, because a leader was recently active (Raft thesis, sections 4.2.3 and 6.2).
 */
export interface RefereeAnswer {
  readonly verdict: 'yes' | 'no' | 'held';
  /** The referee's current term. */
  readonly term: number;
}

/** The last entry that is durable on this node's own disk. */
export interface DurableEntry {
  readonly term: number;
  readonly index: LogIndex;
}

/** Translates a Raft message into a request to the referee. Returns null if the message needs no request. */
export function requestOf(message: Message, durable: DurableEntry): RefereeRequest | null {
  switch (message.type) {
    case 'preVote':
    case 'vote': {
      const { term, lastTerm, lastIndex } = message;
      if (message.type === 'preVote') return { op: 'preVote', term, lastTerm, lastIndex };
      return { op: 'vote', term, lastTerm, lastIndex, transfer: message.transfer };
    }
    case 'heartbeat':
    case 'append':
    case 'snapshot':
      return leadRequest(message.term, durable, message.type === 'heartbeat' ? message.round : 0);
    // The referee stores no commit index, and never campaigns.
    case 'commit':
    case 'timeoutNow':
    // The remaining types are replies. The referee gets none, because it never leads or requests votes.
    case 'stale':
    case 'preVoteReply':
    case 'voteReply':
    case 'appendAccepted':
    case 'appendRejected':
    case 'heartbeatReply':
    case 'learner':
      return null;
  }
}

/**
 * Builds the request with which a leader advances the referee's log position to the entry `durable`.
 *
 * - The entry must be of the leader's own term. It then supersedes any older position, just as it would overwrite a
 *   follower's conflicting entries.
 * - The entry must be on the leader's disk, or a crash could leave no node with it. Every candidate's log would then be
 *   behind the referee's position, and the referee would vote for no candidate.
 */
export function leadRequest(term: number, durable: DurableEntry, round: number): RefereeRequest {
  return { op: 'lead', term, index: durable.term === term ? durable.index : (0 as LogIndex), round };
}

/** Translates the referee's answer into the Raft messages that a normal voter would have sent. */
export function repliesTo(request: RefereeRequest, { verdict, term }: RefereeAnswer): Message[] {
  if (verdict === 'held') return [];
  switch (request.op) {
    case 'preVote':
      return [{ type: 'preVoteReply', term, forTerm: request.term, granted: verdict === 'yes' }];
    case 'vote':
      return [{ type: 'voteReply', term, granted: verdict === 'yes' }];
    case 'lead': {
      if (verdict === 'no') return [{ type: 'stale', term }];
      const heartbeatReply: Message = { type: 'heartbeatReply', term, round: request.round };
      return request.index === 0
        ? [heartbeatReply]
        : [heartbeatReply, { type: 'appendAccepted', term, match: request.index }];
    }
  }
}
