/** The leader role: tracks each follower's progress, and the reads that wait for a round of heartbeats. */
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { RaftLog } from './log.ts';
import type { AppendAccepted, AppendRejected, HeartbeatReply, Learner, Message } from './messages.ts';
import { Progress } from './progress.ts';
import { majority, reachedByMajority, replicatedIndex } from './quorum.ts';
import type { RaftConfig, ReadAnswer } from './types.ts';

const at = (n: number): LogIndex => n as LogIndex;

interface PendingRead {
  readonly context: number;
  readonly index: LogIndex;
  readonly round: number;
}

export class Leader {
  /** The index of the no-op entry with which this term began. */
  readonly noop: LogIndex;
  #config: RaftConfig;
  readonly #term: number;
  readonly #log: RaftLog;
  readonly #send: (to: NodeId, message: Message) => void;
  readonly #followers = new Map<NodeId, Progress>();
  /** The pending reads, oldest first and therefore in ascending order of `round`. */
  #reads: PendingRead[] = [];
  #round = 0;
  /**
   * The highest index that the leader has reported to any follower as being on the leader's disk. With at most three
   * voters, a follower that also has that entry knows that it is committed, and may apply it before the leader does. A
   * read index must therefore be at least this high.
   */
  #sentStored = at(0);
  #transferTo: NodeId | null = null;
  #transferSent = false;

  constructor(config: RaftConfig, term: number, log: RaftLog, send: (to: NodeId, message: Message) => void) {
    this.#config = config;
    this.#term = term;
    this.#log = log;
    this.#send = send;
    this.noop = log.append(term, new Uint8Array(0)).index;
    this.reconfigure(config);
  }

  /** Updates the set of followers: the other voters, and the observers. */
  reconfigure(config: RaftConfig): void {
    this.#config = config;
    const others = [...config.voters, ...(config.observers ?? [])].filter((one) => one !== config.id);
    for (const known of this.#followers.keys()) if (!others.includes(known)) this.#followers.delete(known);
    // A new follower is probed with the last entry, because an idle log may not get another.
    for (const other of others)
      if (!this.#followers.has(other))
        this.#followers.set(other, new Progress(this.#log.lastIndex, config.maxInflightBatches));
  }

  /** Returns the progress of the followers that are voters. */
  #voting(): Progress[] {
    return [...this.#followers].filter(([id]) => this.#config.voters.includes(id)).map(([, progress]) => progress);
  }

  get transferring(): boolean {
    return this.#transferTo !== null;
  }

  get pendingReads(): number {
    return this.#reads.length;
  }

  /** Whether a follower's floor entry has yet to be appended. Any entry serves. */
  get awaitsEntry(): boolean {
    return this.#followers.values().some(({ floorEntry }) => (floorEntry?.index ?? 0) > this.#log.lastIndex);
  }

  progress(of: NodeId): Progress | undefined {
    return this.#followers.get(of);
  }

  accepted(from: NodeId, reply: AppendAccepted): void {
    const progress = this.#followers.get(from);
    if (progress === undefined) return;
    recordVoterReply(progress);
    progress.accepted(reply.match);
    progress.infers = reply.infers === true;
    if (reply.match > progress.counted) progress.counted = reply.match;
  }

  rejected(from: NodeId, reply: AppendRejected): void {
    const progress = this.#followers.get(from);
    if (progress === undefined) return;
    recordVoterReply(progress);
    // Up to `hintIndex`, the follower has no term above `hintTerm`. Skip this log's entries with higher terms, because
    // they cannot match.
    const hint = this.#log.lastNotAfter(reply.hintIndex, reply.hintTerm);
    progress.rejected(reply.prevIndex, hint.index);
  }

  heartbeatAnswered(from: NodeId, reply: HeartbeatReply): void {
    const progress = this.#followers.get(from);
    if (progress === undefined) return;
    recordVoterReply(progress);
    progress.heartbeatAnswered(reply.round);
  }

  /**
   * Handles a reply from a learner, a voter without a voting right. The reply only determines which entries to send
   * next, and helps neither to commit entries nor to confirm reads.
   *
   * `memory` is the random name of the learner's log. If the name is new, the node may have lost entries that it
   * acknowledged, so its progress is reset.
   */
  learnerReplied(from: NodeId, { memory, reply, needsFloorEntry }: Learner): void {
    const progress = this.#followers.get(from);
    if (progress === undefined) return;
    if (progress.learner !== memory) progress.restart(at(this.#log.lastIndex + 1));
    progress.learner = memory;
    if (needsFloorEntry === true && progress.floorEntry?.memory !== memory)
      progress.floorEntry = { memory, index: at(this.#log.lastIndex + 1) };
    // A follower can infer that an entry is committed if its own copy and the leader's make a majority. This follower
    // has no voting right, so its copy does not count.
    progress.infers = false;
    progress.silence = 0;
    switch (reply.type) {
      case 'appendAccepted':
        progress.accepted(reply.match);
        return;
      case 'appendRejected':
        progress.restart(at(this.#log.lastNotAfter(reply.hintIndex, reply.hintTerm).index + 1));
        return;
      case 'heartbeatReply':
        progress.heartbeatAnswered(progress.round);
        // A follower without a voting right ignores the commit index in heartbeats, so resend it in a `commit` message.
        progress.sentCommit = at(0);
        return;
    }
  }

  tick(): void {
    for (const progress of this.#followers.values()) progress.tick(this.#config.electionTicks);
  }

  /** Ticks from one heartbeat to the next. */
  get heartbeatEvery(): number {
    const { heartbeatTicks, idleHeartbeatTicks = heartbeatTicks } = this.#config;
    const hasAll = (progress: Progress): boolean =>
      progress.state === 'replicate' &&
      progress.match === this.#log.lastIndex &&
      progress.sentCommit === this.#log.commit &&
      progress.silence <= idleHeartbeatTicks;
    const isIdle = this.#reads.length === 0 && [...this.#followers.values()].every(hasAll);
    return isIdle ? idleHeartbeatTicks : heartbeatTicks;
  }

  /** The number of ticks until the next follower times out. It is 1 while a snapshot is in flight. */
  get ticksUntilTimeout(): number {
    const { electionTicks } = this.#config;
    const waits = [...this.#followers.values()].map(({ state, silence }) =>
      state === 'snapshot' ? 1 : silence < electionTicks ? electionTicks - silence : Infinity,
    );
    return Math.min(...waits, Infinity);
  }

  /** Whether a majority has replied within the last election timeout (check quorum; Raft thesis, section 6.2). */
  hasActiveMajority(): boolean {
    const counting = this.#voting().filter(({ learner }) => learner === null);
    const heard = 1 + counting.filter(({ silence }) => silence < this.#config.electionTicks).length;
    return heard >= majority(this.#config.voters.length);
  }

  /**
   * Returns the commit index that the acknowledgements allow. Only entries of the current term are committed by
   * counting replicas; earlier entries commit with them (Raft thesis, section 3.6.2 and figure 3.7). `durable` is the
   * last index on the leader's own disk.
   */
  committable(durable: LogIndex): LogIndex {
    const index = replicatedIndex(this.#config.voters, (voter) => this.#followers.get(voter)?.counted ?? durable);
    return index > this.#log.commit && this.#log.termAt(index) === this.#term ? index : this.#log.commit;
  }

  /**
   * Sends each follower as many new entries as flow control allows. If there are none, sends any change of the commit
   * index. `stored` is the last index on the leader's own disk.
   */
  replicate(stored: LogIndex): void {
    for (const [to, progress] of this.#followers) {
      let sent = false;
      while (!progress.paused && progress.next <= this.#log.lastIndex && this.#append(to, progress, stored, true))
        sent = true;
      // The probe of a follower that may have lost entries begins behind the last entry, so it has none to carry.
      if (!sent && progress.state === 'probe' && progress.needsEmptyAppend) this.#append(to, progress, stored, false);
      else if (!sent && progress.state === 'replicate') {
        // A follower that has just gained its voting right must acknowledge its entries again before they count toward
        // a majority. An empty append prompts that, since there may be no new entries to send.
        const isBehind = progress.match < this.#log.lastIndex || progress.isUncounted;
        if (progress.needsEmptyAppend && isBehind) this.#append(to, progress, stored, false);
        else if (this.#needsCommitMessage(progress, stored)) this.#sendCommit(to, progress, stored);
      }
      progress.needsEmptyAppend = false;
    }
    this.#handOver();
  }

  heartbeat(): void {
    for (const [to, progress] of this.#followers) {
      const commit = at(Math.min(progress.match, this.#log.commit));
      const { floorEntry, learner } = progress;
      const isDue = floorEntry?.memory === learner && floorEntry.index <= this.#log.commit;
      this.#send(to, { type: 'heartbeat', term: this.#term, commit, round: this.#round, ...(isDue && { floorEntry }) });
    }
  }

  read(context: number): void {
    this.#round++;
    this.#reads.push({ context, index: at(Math.max(this.#log.commit, this.#sentStored)), round: this.#round });
    if (this.#followers.size > 0) this.heartbeat();
  }

  /**
   * Removes and returns the reads that can be answered. A read needs its index to be committed, and a majority to have
   * confirmed this node's leadership after the read was requested.
   */
  takeConfirmedReads(): ReadAnswer[] {
    if (this.#reads.length === 0) return [];
    const rounds = [this.#round, ...this.#voting().map((progress) => progress.round)];
    const confirmed = reachedByMajority(rounds);
    let count = this.#reads.findIndex((read) => read.round > confirmed || read.index > this.#log.commit);
    if (count === -1) count = this.#reads.length;
    return this.#reads.splice(0, count).map(({ context, index }) => ({ context, ok: true, index }));
  }

  /** Removes the pending reads when the leadership ends, and returns their contexts. */
  abandonReads(): number[] {
    return this.#reads.splice(0).map((read) => read.context);
  }

  transfer(to: NodeId): void {
    // Only a voter that has its voting right can be elected.
    if (this.#followers.get(to)?.learner !== null || !this.#config.voters.includes(to)) return;
    this.#transferTo = to;
    this.#transferSent = false;
  }

  abortTransfer(): void {
    this.#transferTo = null;
  }

  /** Whether a `commit` message would let this follower advance its commit index over entries already sent to it. */
  #needsCommitMessage(progress: Progress, stored: LogIndex): boolean {
    const last = progress.next - 1;
    const commit = at(Math.min(this.#log.commit, last));
    if (progress.inferred >= commit) progress.sentCommit = at(Math.max(progress.sentCommit, commit));
    if (progress.sentCommit < commit) return true;
    return progress.infers && Math.min(stored, last) > Math.max(commit, progress.sentStored);
  }

  /**
   * Returns the `stored` field for a message, and records it as sent. The field is the last index on the leader's disk.
   * It is sent only if the leader and this follower make a majority: the follower can then infer that the entries on
   * both disks are committed.
   */
  #stored(progress: Progress, stored: LogIndex): { readonly stored?: LogIndex } {
    if (!progress.infers) return {};
    progress.sentStored = stored;
    this.#sentStored = at(Math.max(this.#sentStored, stored));
    return { stored };
  }

  /** Sends an append, or a snapshot if the needed entries are compacted. Returns whether a message was sent. */
  #append(to: NodeId, progress: Progress, stored: LogIndex, withEntries: boolean): boolean {
    const prevIndex = at(progress.next - 1);
    const prevTerm = this.#log.termAt(prevIndex);
    if (prevTerm === null) return this.#sendSnapshot(to, progress);
    const entries = withEntries ? this.#log.slice(progress.next, this.#log.lastIndex, this.#config.maxBatchBytes) : [];
    const last = at(prevIndex + entries.length);
    const commit = this.#log.commit;
    const about = { term: this.#term, prevIndex, prevTerm };
    this.#send(to, { type: 'append', ...about, entries, commit, ...this.#stored(progress, stored) });
    progress.sent(last);
    progress.sentCommit = at(Math.max(progress.sentCommit, Math.min(commit, last)));
    return true;
  }

  #sendCommit(to: NodeId, progress: Progress, stored: LogIndex): void {
    const prevIndex = at(progress.next - 1);
    const prevTerm = this.#log.termAt(prevIndex);
    if (prevTerm === null) return;
    const { commit } = this.#log;
    const about = { term: this.#term, prevIndex, prevTerm };
    this.#send(to, { type: 'commit', ...about, commit, ...this.#stored(progress, stored) });
    progress.sentCommit = at(Math.max(progress.sentCommit, Math.min(commit, prevIndex)));
  }

  /** Sends the snapshot, unless the follower is unresponsive and would only cause endless retransmissions. */
  #sendSnapshot(to: NodeId, progress: Progress): boolean {
    const snapshot = this.#log.snapshot;
    if (snapshot === null || progress.silence >= this.#config.electionTicks) return false;
    this.#send(to, { type: 'snapshot', term: this.#term, snapshot });
    progress.sentSnapshot(snapshot.index);
    progress.sentCommit = snapshot.index;
    return true;
  }

  /** Completes a leadership transfer: once the target has the whole log, asks it to campaign (section 3.10). */
  #handOver(): void {
    if (this.#transferTo === null || this.#transferSent) return;
    if (this.#followers.get(this.#transferTo)?.match !== this.#log.lastIndex) return;
    this.#send(this.#transferTo, { type: 'timeoutNow', term: this.#term });
    this.#transferSent = true;
  }
}

function recordVoterReply(progress: Progress): void {
  progress.silence = 0;
  progress.learner = null;
}
