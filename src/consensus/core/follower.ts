/** What a node has only while it follows: how it takes in what the leader of its term says of the log. */
import type { LogIndex } from '../../runtime/ids.ts';
import { invariant } from './invariant.ts';
import type { Append, AppendAccepted, AppendRejected, Commit, InstallSnapshot } from './messages.ts';
import type { LogReplica } from './replica.ts';

const at = (n: number): LogIndex => n as LogIndex;

export interface FollowerOptions {
  readonly term: number;
  readonly replica: LogReplica;
  /** The leader and this node are a majority by themselves: this one counts, and there are three voters at the most. */
  readonly isMajority: () => boolean;
  /** Tells the leader. */
  readonly send: (reply: AppendRejected) => void;
  /** The same, as soon as all that came so far is on this node's disk. */
  readonly promise: (reply: AppendAccepted) => void;
}

export class Follower {
  readonly #options: FollowerOptions;
  /** How far the leader's own disk has its log, as it has said. */
  #stored = at(0);

  constructor(options: FollowerOptions) {
    this.#options = options;
  }

  append({ prevIndex, prevTerm, entries, commit, stored }: Append): void {
    const { term, replica, send } = this.#options;
    const { log } = replica;
    this.#hearStored(stored);
    // What is committed here is the same everywhere, and may be compacted away: only what follows is compared.
    const committed = log.commit;
    if (prevIndex > committed && log.termAt(prevIndex) !== prevTerm) {
      const hint = log.lastNotAfter(prevIndex, prevTerm);
      invariant(hint.term !== null, 'the log parts from the leader before its committed part');
      send({ type: 'appendRejected', term, prevIndex, hintIndex: hint.index, hintTerm: hint.term });
      return;
    }
    log.merge(entries.filter((entry) => entry.index > committed));
    const match = at(Math.max(prevIndex + entries.length, committed));
    const vouched = at(Math.min(commit, match));
    if (vouched > committed) log.commitTo(vouched);
    this.#accept(match);
  }

  commit({ prevIndex, prevTerm, commit, stored }: Commit): void {
    const { log } = this.#options.replica;
    this.#hearStored(stored);
    const vouched = at(Math.min(commit, prevIndex));
    if (vouched > log.commit && log.termAt(prevIndex) === prevTerm) log.commitTo(vouched);
  }

  install({ snapshot }: InstallSnapshot): void {
    const { log } = this.#options.replica;
    if (snapshot.index > log.commit) {
      // A log that has the snapshot's last entry agrees up to there and need not be replaced (section 5.1).
      if (log.termAt(snapshot.index) === snapshot.term) log.commitTo(snapshot.index);
      else log.reset(snapshot);
    }
    this.#accept(log.commit);
  }

  /**
   * What this node and its leader both have on disk is committed where the two are a majority, and the leader need not
   * be heard to say so. Only an entry of the leader's own term shows that the two logs are the same up to there, and
   * can be counted (section 3.6.2).
   */
  inferCommit(): void {
    const { term, replica, isMajority } = this.#options;
    const index = at(Math.min(this.#stored, replica.durable));
    if (index > replica.log.commit && replica.log.termAt(index) === term && isMajority()) replica.log.commitTo(index);
  }

  #accept(match: LogIndex): void {
    const { term, promise, isMajority } = this.#options;
    promise({ type: 'appendAccepted', term, match, ...(isMajority() && { infers: true }) });
  }

  #hearStored(index: LogIndex | undefined): void {
    if (index !== undefined && index > this.#stored) this.#stored = index;
  }
}
