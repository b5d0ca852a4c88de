/** The follower role: applies the appends, commit indexes and snapshots that the current term's leader sends. */
import type { LogIndex } from '../../runtime/ids.ts';
import { invariant } from './invariant.ts';
import type { Append, AppendAccepted, AppendRejected, Commit, InstallSnapshot } from './messages.ts';
import type { LogReplica } from './replica.ts';

const at = (n: number): LogIndex => n as LogIndex;

export interface FollowerOptions {
  readonly term: number;
  readonly replica: LogReplica;
  /** Whether this node and the leader alone form a majority: this node may vote, and there are at most three voters. */
  readonly isMajority: () => boolean;
  /** Sends a reply to the leader at once. */
  readonly send: (reply: AppendRejected) => void;
  /** Sends a reply to the leader when everything received so far is on this node's disk. */
  readonly sendAfterSync: (reply: AppendAccepted) => void;
}

export class Follower {
  readonly #options: FollowerOptions;
  /** The highest index that the leader has reported as durable on its own disk. */
  #leaderStored = at(0);

  constructor(options: FollowerOptions) {
    this.#options = options;
  }

  append({ prevIndex, prevTerm, entries, commit, stored }: Append): void {
    const { term, replica, send } = this.#options;
    const { log } = replica;
    this.#recordLeaderStored(stored);
    // Committed entries are identical on all nodes and may be compacted, so only later entries are compared.
    const committed = log.commit;
    if (prevIndex > committed && log.termAt(prevIndex) !== prevTerm) {
      const hint = log.lastNotAfter(prevIndex, prevTerm);
      invariant(hint.term !== null, 'the log diverges from the leader before the commit index');
      send({ type: 'appendRejected', term, prevIndex, hintIndex: hint.index, hintTerm: hint.term });
      return;
    }
    log.merge(entries.filter((entry) => entry.index > committed));
    const match = at(Math.max(prevIndex + entries.length, committed));
    const safeCommit = at(Math.min(commit, match));
    if (safeCommit > committed) log.commitTo(safeCommit);
    this.#accept(match);
  }

  commit({ prevIndex, prevTerm, commit, stored }: Commit): void {
    const { log } = this.#options.replica;
    this.#recordLeaderStored(stored);
    const safeCommit = at(Math.min(commit, prevIndex));
    if (safeCommit > log.commit && log.termAt(prevIndex) === prevTerm) log.commitTo(safeCommit);
  }

  install({ snapshot }: InstallSnapshot): void {
    const { log } = this.#options.replica;
    if (snapshot.index > log.commit) {
      // If the log has the snapshot's last entry, all earlier entries match too, so the log is kept (section 5.1).
      if (log.termAt(snapshot.index) === snapshot.term) log.commitTo(snapshot.index);
      else log.reset(snapshot);
    }
    this.#accept(log.commit);
  }

  /**
   * Advances the commit index without waiting for the leader to announce it. If this node and the leader form a
   * majority, an entry that both have on disk is committed.
   *
   * This applies only to an entry of the leader's term. An older entry may differ from the leader's entry at that
   * index, and Raft never commits an older entry by counting its copies (Raft thesis, section 3.6.2).
   */
  inferCommit(): void {
    const { term, replica, isMajority } = this.#options;
    const index = at(Math.min(this.#leaderStored, replica.durable));
    if (index > replica.log.commit && replica.log.termAt(index) === term && isMajority()) replica.log.commitTo(index);
  }

  #accept(match: LogIndex): void {
    const { term, sendAfterSync, isMajority } = this.#options;
    sendAfterSync({ type: 'appendAccepted', term, match, ...(isMajority() && { infers: true }) });
  }

  #recordLeaderStored(index: LogIndex | undefined): void {
    if (index !== undefined && index > this.#leaderStored) this.#leaderStored = index;
  }
}
