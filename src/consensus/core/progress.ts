/**
 * The leader's replication state for one follower, modelled on the tracker of etcd-io/raft.
 *
 * - probe: the leader searches for the point where the logs diverge. It sends one append, and the next only after a
 *   reply to that append or to a heartbeat.
 * - replicate: the logs are known to match up to `match`. Appends are pipelined, and `next` advances optimistically.
 * - snapshot: the follower needs compacted entries. No append is sent until it has acknowledged the snapshot.
 */
import type { LogIndex } from '../../runtime/ids.ts';
import { invariant } from './invariant.ts';
import type { Heartbeat } from './messages.ts';

export type ProgressState = 'probe' | 'replicate' | 'snapshot';

const at = (n: number): LogIndex => n as LogIndex;

export class Progress {
  #state: ProgressState = 'probe';
  /**
   * The index up to which the follower's log is durable and matches the leader's. It is always less than `next`, and
   * only `restart` lowers it.
   */
  #match = at(0);
  /** The index of the next entry to send. */
  #next: LogIndex;
  /** In state `probe`, whether an append is in flight. */
  #probing = false;
  /** In state `replicate`, the last index of each append in flight, oldest first. Limited by `#maxInflight`. */
  #inflight: LogIndex[] = [];
  /** In state `snapshot`, the index of the snapshot in flight. */
  #pendingSnapshot = at(0);
  /** Ticks since the snapshot was sent. */
  #snapshotAge = 0;
  readonly #maxInflight: number;

  /** Ticks since the follower's last reply, or since the election if it has not replied yet. */
  silence = 0;
  /** The highest commit index that the follower knows, assuming that no message was lost. */
  sentCommit = at(0);
  /** Whether the follower and the leader form a majority, so that the follower can work out the commit index itself. */
  infers = false;
  sentStored = at(0);
  /** Whether to send an append even without entries, to detect that an earlier append was lost. */
  needsEmptyAppend = false;
  /**
   * The highest heartbeat round that the follower has answered. Before it serves a read, the leader uses these answers
   * to confirm that it is still the leader.
   */
  round = 0;
  /**
   * The last index that the follower acknowledged while it had a voting right. The commit index is computed from this
   * value, which never decreases.
   */
  counted = at(0);
  /**
   * Null if the follower has a voting right. Otherwise the random ID of the follower's copy of the log. A follower that
   * loses its log gets a new ID.
   */
  learner: string | null = null;
  /** The last floor entry (floor.ts) for which the follower has asked, and the name under which it did. */
  floorEntry: Heartbeat['floorEntry'];

  constructor(next: LogIndex, maxInflight: number) {
    this.#next = next;
    this.#maxInflight = maxInflight;
  }

  get state(): ProgressState {
    return this.#state;
  }

  get match(): LogIndex {
    return this.#match;
  }

  get next(): LogIndex {
    return this.#next;
  }

  get inflight(): number {
    return this.#inflight.length;
  }

  /**
   * Whether the follower has a voting right, but acknowledged its latest entries before it gained that right. It must
   * acknowledge them again before they count toward a majority.
   */
  get isUncounted(): boolean {
    return this.learner === null && this.counted < this.#match;
  }

  /** Whether flow control forbids sending more entries to this follower. */
  get paused(): boolean {
    switch (this.#state) {
      case 'probe':
        return this.#probing;
      case 'replicate':
        return this.#inflight.length >= this.#maxInflight;
      case 'snapshot':
        return true;
    }
  }

  /**
   * The commit index that the follower will work out by itself (see `infers`) once it has stored the entries sent to
   * it. Assumes that no message was lost.
   */
  get inferred(): LogIndex {
    return this.infers ? this.sentStored : at(0);
  }

  /** Records that the entries from `next` to `last` were sent. An empty append has `last` equal to `next` - 1. */
  sent(last: LogIndex): void {
    if (this.#state === 'probe') {
      this.#probing = true;
      return;
    }
    invariant(this.#state === 'replicate', 'append sent to a follower that waits for a snapshot');
    if (last < this.#next) return;
    this.#inflight.push(last);
    this.#next = at(last + 1);
  }

  sentSnapshot(index: LogIndex): void {
    this.#become('snapshot');
    this.#pendingSnapshot = index;
    this.#next = at(index + 1);
  }

  /** Records an acknowledgement. Returns false if it was stale or a duplicate. */
  accepted(match: LogIndex): boolean {
    const news = match > this.#match || (this.#state === 'probe' && match === this.#match);
    if (match > this.#match) this.#match = match;
    if (!news) return false;
    if (this.#state === 'replicate') {
      const rest = this.#inflight.findIndex((last) => last > match);
      this.#inflight = rest === -1 ? [] : this.#inflight.slice(rest);
      if (this.#next <= match) this.#next = at(match + 1);
    } else if (this.#state === 'probe' || match >= this.#pendingSnapshot) {
      this.#become('replicate');
      this.#next = at(match + 1);
    }
    return true;
  }

  /** Records a rejected append. `hint` is the last index that may match. Returns false if the rejection is stale. */
  rejected(prevIndex: LogIndex, hint: LogIndex): boolean {
    if (this.#state === 'snapshot' || prevIndex <= this.#match) return false;
    if (this.#state === 'replicate') {
      this.#become('probe');
      this.#next = at(this.#match + 1);
      return true;
    }
    if (prevIndex !== this.#next - 1) return false;
    this.#next = at(Math.max(Math.min(prevIndex, hint + 1), this.#match + 1));
    this.#probing = false;
    return true;
  }

  /** Discards the follower's progress and probes again from `next`, because the follower may have lost entries. */
  restart(next: LogIndex): void {
    this.#become('probe');
    this.#match = at(0);
    this.#next = next;
    this.sentCommit = at(0);
    this.sentStored = at(0);
  }

  /**
   * Records a heartbeat reply. Each append sent before that heartbeat has by now either arrived or been lost. In state
   * `probe`, the leader may therefore send the next append. In state `replicate`, it sends an empty append to find out
   * whether any was lost.
   */
  heartbeatAnswered(round: number): void {
    this.#probing = false;
    this.needsEmptyAppend = true;
    if (round > this.round) this.round = round;
  }

  /** Counts one tick. A snapshot that is unacknowledged after `limit` ticks is considered lost, and probing resumes. */
  tick(limit: number): void {
    this.silence++;
    if (this.#state !== 'snapshot' || ++this.#snapshotAge < limit) return;
    this.#become('probe');
    this.#next = at(this.#match + 1);
  }

  #become(state: ProgressState): void {
    this.#state = state;
    this.#probing = false;
    this.#inflight = [];
    this.#snapshotAge = 0;
  }
}
