/**
 * One Raft voter as a pure state machine. types.ts defines its events and effects.
 *
 * It implements these extensions from Ongaro's Raft thesis, to which all section numbers refer: pre-vote (9.6), check
 * quorum (6.2), leader stickiness (4.2.3), read index (6.4), single-server changes (4.1), and pipelined appends that the
 * leader writes to disk in parallel with its followers (10.2).
 */
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import { floorAtEntry, isPartial, type Floor } from './floor.ts';
import { Follower } from './follower.ts';
import { invariant } from './invariant.ts';
import { Leader } from './leader.ts';
import type { RaftLog } from './log.ts';
import { reaches, type LogEnd, type LogPosition } from './log-position.ts';
import type { Heartbeat, Learner, Message, PreVote, PreVoteReply, Vote } from './messages.ts';
import type { Progress } from './progress.ts';
import { majority, voteResult } from './quorum.ts';
import { Prng } from './random.ts';
import { LogReplica } from './replica.ts';
import type { Entry, Snapshot } from './entries.ts';
import type {
  Effects,
  Leadership,
  Outgoing,
  ProposalAnswer,
  RaftConfig,
  RaftEvent,
  ReadAnswer,
  RejectReason,
  Restored,
  Role,
} from './types.ts';
import { isSingleChange } from './voter-lists.ts';

/** Ticks between the campaigns of successive voters after the leader has stopped. The delay avoids a split vote. */
const CAMPAIGN_STAGGER = 3;

export class RaftCore {
  /** Its `voters` follow the log. */
  #config: RaftConfig;
  readonly #initialVoters: readonly NodeId[];
  readonly #prng: Prng;
  readonly #replica: LogReplica;
  readonly #log: RaftLog;

  /** The current term, which never decreases. It is persisted together with `#votedFor`. */
  #term: number;
  #votedFor: NodeId | null;
  #role: Role = 'follower';
  /** The leader of the current term, if known. A term has at most one leader. */
  #leader: NodeId | null = null;
  /** The last leader whose process was reported to have ended. */
  #stoppedLeader: { readonly voter: NodeId; readonly term: number } | null = null;
  /** The state of the leader role. Non-null exactly while `#role` is `leader`. */
  #lead: Leader | null = null;
  /** The state of the follower role. Created at the first message from the current term's leader. */
  #following: Follower | null = null;
  #votes = new Map<NodeId, boolean>();
  /** Null if this voter has its voting right. Otherwise the random name that identifies its log to the leader. */
  #learner: string | null;
  /** See the `floor` event. Null once this node's disk has reached it. */
  #floor: Floor | null = null;
  /**
   * Ticks since the last message from a leader or the last granted vote. A leader uses this counter to time out a
   * leadership transfer.
   */
  #electionElapsed = 0;
  #electionTimeout = 0;
  #heartbeatElapsed = 0;

  /** The output of the current step. `#messages` are sent at once, and `#messagesAfterSync` wait for the disk. */
  #messages: Outgoing[] = [];
  #messagesAfterSync: Outgoing[] = [];
  #reads: ReadAnswer[] = [];
  #proposal: ProposalAnswer | null = null;
  #reported: Leadership;
  #broken = false;

  constructor(config: RaftConfig, restored: Restored) {
    const { id, voters, electionTicks, heartbeatTicks } = config;
    invariant(
      new Set(voters).size === voters.length && (voters.includes(id) || config.learner !== undefined),
      'voters must be unique and include the id, unless it is that of a learner',
    );
    invariant(heartbeatTicks >= 1 && electionTicks > heartbeatTicks, 'electionTicks must exceed heartbeatTicks');
    invariant(config.maxInflightBatches >= 1 && config.maxBatchBytes >= 1, 'limits must be positive');
    this.#config = config;
    this.#initialVoters = voters;
    this.#learner = config.learner ?? null;
    this.#prng = new Prng(config.seed ^ Math.imul(id, 0x9e3779b9));
    this.#replica = new LogReplica(restored, config.retainEntries, config.voterCodec);
    this.#log = this.#replica.log;
    this.#adoptVoters();
    this.#term = restored.hardState.term;
    this.#votedFor = restored.hardState.votedFor;
    this.#reported = this.#leadership();
    this.#resetTimer();
  }

  get id(): NodeId {
    return this.#config.id;
  }
  get term(): number {
    return this.#term;
  }
  get votedFor(): NodeId | null {
    return this.#votedFor;
  }
  get role(): Role {
    return this.#role;
  }
  get leader(): NodeId | null {
    return this.#leader;
  }
  get ready(): boolean {
    return this.#lead !== null && this.#replica.delivered >= this.#lead.noop;
  }
  get commitIndex(): LogIndex {
    return this.#log.commit;
  }
  get deliveredIndex(): LogIndex {
    return this.#replica.delivered;
  }
  get durableIndex(): LogIndex {
    return this.#replica.durable;
  }
  get firstIndex(): LogIndex {
    return this.#log.firstIndex;
  }
  get lastIndex(): LogIndex {
    return this.#log.lastIndex;
  }
  get lastTerm(): number {
    return this.#log.lastTerm;
  }
  /** Undefined if this node cannot be elected, so that no floor depends on it. */
  get position(): LogPosition | undefined {
    return this.#counts ? { term: this.#term, lastTerm: this.lastTerm, lastIndex: this.lastIndex } : undefined;
  }
  get isBelowFloor(): boolean {
    return this.#floor !== null;
  }
  get isFloorPartial(): boolean {
    return this.#floor !== null && isPartial(this.#floor, this.#others());
  }
  /** Whether this node is the leader, and the driver must propose an entry because a follower waits for one. */
  get awaitsEntry(): boolean {
    return this.#lead?.awaitsEntry === true;
  }
  get snapshot(): Snapshot | null {
    return this.#log.snapshot;
  }

  get voters(): readonly NodeId[] {
    return this.#config.voters;
  }
  /** The last committed list of voters and all later ones. Empty if the log has no list. */
  get voterLists(): readonly (readonly NodeId[])[] {
    return this.#log.voters.since(this.#log.commit);
  }

  /** Returns the entries `from` to `to` inclusive. Both must be between `firstIndex` and `lastIndex`. */
  entries(from: LogIndex, to: LogIndex): readonly Entry[] {
    return this.#log.slice(from, to);
  }

  /** Returns the term of an entry, or null if the entry is not in memory. */
  termAt(index: LogIndex): number | null {
    return this.#log.termAt(index);
  }

  /** A leader's view of a follower, for metrics and tests. */
  progress(of: NodeId): Readonly<Pick<Progress, 'state' | 'match' | 'next' | 'inflight' | 'silence'>> | null {
    return this.#lead?.progress(of) ?? null;
  }

  /**
   * The number of upcoming ticks in which no timeout expires and no heartbeat is due. The caller may sleep through
   * them, provided that it delivers the elapsed ticks before the next event.
   */
  get uneventfulTicks(): number {
    const { electionTicks } = this.#config;
    const left =
      this.#lead === null
        ? this.#electionTimeout - this.#electionElapsed
        : Math.min(
            this.#lead.heartbeatEvery - this.#heartbeatElapsed,
            electionTicks - this.#electionElapsed,
            this.#lead.ticksUntilTimeout,
          );
    return Math.max(0, left - 1);
  }

  step(event: RaftEvent): Effects {
    invariant(!this.#broken, 'the core already failed');
    // If the step throws, the flag stays set, so that a half-updated core is never used again.
    this.#broken = true;
    this.#handle(event);
    this.#adoptVoters();
    if (this.#floor !== null && !this.isFloorPartial && this.#hasStored(this.#floor)) this.#floor = null;
    const effects = this.#finish();
    this.#broken = false;
    return effects;
  }

  #handle(event: RaftEvent): void {
    switch (event.type) {
      case 'tick':
        this.#tick();
        return;
      case 'message':
        this.#receive(event.from, event.message);
        return;
      case 'propose':
        this.#propose(event.payload, event.expectedTerm);
        return;
      case 'persisted':
        this.#persisted(event.seq);
        return;
      case 'readIndex':
        this.#readIndex(event.context);
        return;
      case 'compact':
        this.#replica.compact(event.index, event.state);
        return;
      case 'transferLeadership':
        if (this.#lead === null) return;
        this.#electionElapsed = 0;
        this.#lead.transfer(event.to);
        return;
      case 'campaign':
        if (this.#lead === null) this.#campaign();
        return;
      case 'stopped':
        this.#stopped(event.voter);
        return;
      case 'counts':
        this.#learner = null;
        return;
      case 'floor':
        this.#setFloor(event.floor);
        return;
      case 'observers':
        this.#reconfigure({ observers: event.observers });
        return;
      case 'continueAlone':
        this.#continueAlone(event.payload);
    }
  }

  // ---- voters

  #adoptVoters(): void {
    const voters = this.#log.voters.last ?? this.#initialVoters;
    if (voters !== this.#config.voters) this.#reconfigure({ voters });
  }

  #reconfigure(change: Partial<Pick<RaftConfig, 'voters' | 'observers'>>): void {
    this.#config = { ...this.#config, ...change };
    this.#lead?.reconfigure(this.#config);
  }

  /** The entry gets a term of its own. The other voter cannot lead that term, because it lacks this node's vote. */
  #continueAlone(payload: Uint8Array): void {
    invariant(this.#counts && new Set(this.voterLists.flat()).size === 2, 'only one of two voters can continue alone');
    this.#becomeFollower(this.#term + 1, null);
    this.#votedFor = this.id;
    this.#log.append(this.#term, payload);
    this.#adoptVoters();
    this.#campaign();
  }

  // ---- time

  #tick(): void {
    this.#electionElapsed++;
    if (this.#lead === null) {
      if (this.#electionElapsed >= this.#electionTimeout) this.#campaign();
      return;
    }
    this.#lead.tick();
    if (!this.#lead.hasActiveMajority()) {
      this.#becomeFollower(this.#term, null);
      return;
    }
    if (this.#electionElapsed >= this.#config.electionTicks) {
      this.#electionElapsed = 0;
      this.#lead.abortTransfer();
    }
    if (++this.#heartbeatElapsed >= this.#lead.heartbeatEvery) {
      this.#heartbeatElapsed = 0;
      this.#lead.heartbeat();
    }
  }

  // ---- messages

  #receive(from: NodeId, message: Message): void {
    const { voters, observers = [] } = this.#config;
    // Accept an observer's messages too. Entries that this node lacks may have made it a voter, and it may be the leader.
    if (from === this.id || !(voters.includes(from) || observers.includes(from))) return;
    // A pre-vote names a term that may never begin, so it must not raise this node's term.
    if (message.type === 'preVote') {
      this.#preVote(from, message);
      return;
    }
    if (message.term > this.#term) {
      // Ignore a vote request if the current leader is still alive. Such a request comes from a node that was
      // partitioned or removed (Raft thesis, section 4.2.3).
      if (message.type === 'vote' && !message.transfer && this.#hasActiveLeader()) return;
      this.#becomeFollower(message.term, isFromLeader(message) ? from : null);
    } else if (message.term < this.#term) {
      this.#receiveOld(from, message);
      return;
    }
    this.#receiveCurrent(from, message);
  }

  #receiveOld(from: NodeId, message: Message): void {
    if (isFromLeader(message)) this.#send(from, { type: 'stale', term: this.#term });
    else if (message.type === 'vote') this.#send(from, { type: 'voteReply', term: this.#term, granted: false });
    else if (message.type === 'preVoteReply') this.#preVoteReply(from, message);
  }

  #receiveCurrent(from: NodeId, message: Exclude<Message, PreVote>): void {
    switch (message.type) {
      case 'preVoteReply':
        this.#preVoteReply(from, message);
        return;
      case 'vote':
        this.#vote(from, message);
        return;
      case 'voteReply':
        if (this.#role === 'candidate') this.#countVote(from, message.granted);
        return;
      case 'append':
        this.#follow(from).append(message);
        return;
      case 'commit':
        this.#follow(from).commit(message);
        return;
      case 'heartbeat':
        this.#heartbeat(from, message);
        return;
      case 'snapshot':
        this.#follow(from).install(message);
        return;
      case 'appendAccepted':
        invariant(message.match <= this.lastIndex || this.#lead === null, `node ${from} acknowledges unknown entries`);
        this.#lead?.accepted(from, message);
        return;
      case 'appendRejected':
        this.#lead?.rejected(from, message);
        return;
      case 'heartbeatReply':
        this.#lead?.heartbeatAnswered(from, message);
        return;
      case 'learner':
        this.#lead?.learnerReplied(from, message);
        return;
      case 'timeoutNow':
        if (this.#mayCampaign && this.#role === 'follower' && from === this.#leader) this.#becomeCandidate(true);
        return;
      case 'stale':
        return;
    }
  }

  #preVote(from: NodeId, message: PreVote): void {
    if (this.#learner !== null || this.#hasActiveLeader()) return;
    const granted = message.term > this.#term && this.#mayLead(message);
    this.#send(from, { type: 'preVoteReply', term: this.#term, forTerm: message.term, granted });
  }

  #preVoteReply(from: NodeId, message: PreVoteReply): void {
    if (this.#role === 'preCandidate' && message.forTerm === this.#term + 1) this.#countVote(from, message.granted);
  }

  #vote(from: NodeId, message: Vote): void {
    if (this.#learner !== null) return;
    const free = this.#votedFor === from || (this.#votedFor === null && this.#leader === null);
    if (!free || !this.#mayLead(message)) {
      this.#send(from, { type: 'voteReply', term: this.#term, granted: false });
      return;
    }
    this.#votedFor = from;
    this.#electionElapsed = 0;
    this.#sendAfterSync(from, { type: 'voteReply', term: this.#term, granted: true });
  }

  /** Null unless this node may have lost entries. The leader forgets its acknowledgements when it sees a new name. */
  get #logName(): string | null {
    return this.#floor === null ? this.#learner : `floor ${this.#config.seed}`;
  }

  #toLeader(reply: Learner['reply']): Message {
    const memory = this.#logName;
    if (memory === null) return reply;
    return { type: 'learner', term: this.#term, memory, reply, ...(this.isFloorPartial && { needsFloorEntry: true }) };
  }

  #heartbeat(from: NodeId, message: Heartbeat): void {
    this.#follow(from);
    if (this.isFloorPartial && message.floorEntry?.memory === this.#logName)
      this.#setFloor(floorAtEntry(message.term, message.floorEntry.index));
    // If this node may have lost entries, ignore the heartbeat's commit index. The leader may not know of the loss, and
    // could send an index that refers to those entries.
    if (this.#logName === null) {
      if (message.commit > this.lastIndex) return this.#forceNewTerm(from);
      if (message.commit > this.commitIndex) this.#log.commitTo(message.commit);
    }
    this.#send(from, this.#toLeader({ type: 'heartbeatReply', term: this.#term, round: message.round }));
  }

  /**
   * Forces an election by raising the term. This is needed when this voter has lost entries that it acknowledged, and
   * an operator has let it continue without them. The current leader assumes that the voter still has the entries,
   * whereas a newly elected leader checks every voter's log again.
   */
  #forceNewTerm(leader: NodeId): void {
    this.#becomeFollower(this.#term + 1, null);
    this.#sendAfterSync(leader, { type: 'stale', term: this.#term });
  }

  // ---- elections

  #hasActiveLeader(): boolean {
    return this.#leader !== null && this.#electionElapsed < this.#config.electionTicks;
  }

  /**
   * Handles a report that a voter's process has ended. If that voter was the leader, the others campaign without
   * waiting for the election timeout, in the order of their IDs.
   *
   * The report repeats while the process is down, and each report starts another pre-vote. This is needed because a
   * voter ignores pre-votes until it too knows that the leader has stopped. Once the term has increased, the reports
   * are ignored, so that they do not interrupt a slow election.
   */
  #stopped(voter: NodeId): void {
    if (voter === this.#leader && this.#lead === null) {
      this.#stoppedLeader = { voter, term: this.#term };
      this.#becomeFollower(this.#term, null);
    }
    if (this.#stoppedLeader?.voter !== voter || this.#stoppedLeader.term !== this.#term) return;
    const rank = this.#config.voters.filter((one) => one !== voter && one < this.id).length;
    this.#electionTimeout = Math.min(this.#electionTimeout, this.#electionElapsed + 1 + rank * CAMPAIGN_STAGGER);
  }

  /** Whether this node is a voter, and has its voting right. */
  get #counts(): boolean {
    return this.#learner === null && this.#config.voters.includes(this.id);
  }

  get #mayCampaign(): boolean {
    return this.#counts && this.#mayLead(this.#log);
  }

  /** Whether a log with this end has every committed entry that this node has acknowledged. */
  #mayLead(log: LogEnd): boolean {
    return reaches(log, this.#log) && (this.#floor === null || (!this.isFloorPartial && reaches(log, this.#floor)));
  }

  #setFloor(floor: Floor | null): void {
    this.#floor = floor;
    if (floor === null) return;
    if (floor.term > this.#term) this.#becomeFollower(floor.term, null);
    // This node may have voted in that term.
    this.#votedFor ??= this.id;
  }

  #hasStored(floor: LogPosition): boolean {
    const { durable: lastIndex, durableHardState: stored } = this.#replica;
    const hasVote = stored.term > floor.term || (stored.term === floor.term && stored.votedFor !== null);
    return hasVote && reaches({ lastIndex, lastTerm: this.#log.termAt(lastIndex) ?? 0 }, floor);
  }

  #campaign(): void {
    if (!this.#mayCampaign) return this.#resetTimer();
    this.#changeRole('preCandidate', null);
    const { lastIndex, lastTerm } = this;
    for (const to of this.#others()) this.#send(to, { type: 'preVote', term: this.#term + 1, lastIndex, lastTerm });
    this.#countVote(this.id, true);
  }

  /**
   * Starts an election. Vote requests are sent only when the new term and this node's own vote are durable. Otherwise a
   * candidate could lose its term in a crash, and lead the same term twice with different logs.
   */
  #becomeCandidate(transfer: boolean): void {
    this.#changeRole('candidate', null);
    this.#term++;
    this.#votedFor = this.id;
    const { lastIndex, lastTerm } = this;
    for (const to of this.#others()) {
      this.#sendAfterSync(to, { type: 'vote', term: this.#term, lastIndex, lastTerm, transfer });
    }
  }

  #countVote(from: NodeId, granted: boolean): void {
    if (!this.#votes.has(from)) this.#votes.set(from, granted);
    const result = voteResult(this.#config.voters, this.#votes);
    if (result === 'lost') this.#becomeFollower(this.#term, null);
    else if (result === 'won' && this.#role === 'preCandidate') this.#becomeCandidate(false);
    else if (result === 'won' && this.#role === 'candidate') this.#becomeLeader();
  }

  #becomeLeader(): void {
    invariant(this.#replica.durableHardState.term === this.#term, 'a leader whose term is not durable');
    this.#changeRole('leader', this.id);
    this.#lead = new Leader(this.#config, this.#term, this.#log, (to, message) => this.#send(to, message));
  }

  #becomeFollower(term: number, leader: NodeId | null): void {
    invariant(term >= this.#term, () => `term falls from ${this.#term} to ${term}`);
    if (term > this.#term) {
      this.#term = term;
      this.#votedFor = null;
    }
    this.#changeRole('follower', leader);
  }

  /** Accepts the sender of a message as the current term's leader, and resets the election timer. */
  #follow(leader: NodeId): Follower {
    invariant(this.#role !== 'leader', () => `node ${leader} also leads term ${this.#term}`);
    invariant(this.#leader === null || this.#leader === leader, () => `two leaders in term ${this.#term}`);
    if (this.#role !== 'follower' || this.#leader === null) this.#becomeFollower(this.#term, leader);
    this.#electionElapsed = 0;
    // A node without a voting right may have voted in this term before it lost its state. Record a vote for the leader,
    // so that the node cannot vote for another candidate in this term after it gains the right.
    if (this.#learner !== null) this.#votedFor ??= leader;
    this.#following ??= new Follower({
      term: this.#term,
      replica: this.#replica,
      isMajority: () => this.#counts && this.#floor === null && majority(this.#config.voters.length) <= 2,
      send: (reply) => this.#send(leader, this.#toLeader(reply)),
      sendAfterSync: (reply) => this.#sendAfterSync(leader, this.#toLeader(reply)),
    });
    return this.#following;
  }

  #changeRole(role: Role, leader: NodeId | null): void {
    const lost = this.#lead?.abandonReads() ?? [];
    for (const context of lost) this.#reads.push({ context, ok: false, reason: 'not-leader', leader });
    this.#role = role;
    this.#leader = leader;
    this.#lead = null;
    this.#votes = new Map();
    this.#following = null;
    this.#resetTimer();
  }

  #resetTimer(): void {
    this.#electionElapsed = 0;
    this.#heartbeatElapsed = 0;
    this.#electionTimeout = this.#config.electionTicks + this.#prng.below(this.#config.electionTicks);
  }

  // ---- requests from the driver

  #propose(payload: Uint8Array, expectedTerm: number): void {
    const reason = this.#refusal() ?? this.#refuseProposal(expectedTerm) ?? this.#refuseVoters(payload);
    if (reason === null) {
      const { index, term } = this.#log.append(this.#term, payload);
      this.#proposal = { accepted: true, index, term };
      return;
    }
    const definitive = this.ready && expectedTerm < this.#term;
    this.#proposal = { accepted: false, reason, term: this.#term, leader: this.#leader, definitive };
  }

  #refusal(): RejectReason | null {
    if (this.#lead === null) return 'not-leader';
    return this.ready ? null : 'not-ready';
  }

  #refuseProposal(expectedTerm: number): RejectReason | null {
    if (expectedTerm !== this.#term) return 'wrong-term';
    if (this.#lead?.transferring === true) return 'transferring';
    return this.#log.uncommittedBytes >= this.#config.maxUncommittedBytes ? 'overloaded' : null;
  }

  /**
   * The leader is ready, and so has committed an entry of its own term. Without that, its change could compete with one
   * that an earlier leader has left uncommitted, and the two lists could have disjoint majorities.
   */
  #refuseVoters(payload: Uint8Array): RejectReason | null {
    const voters = this.#config.voterCodec?.ofEntry(payload);
    if (voters === undefined) return null;
    const isSafe = voters.includes(this.id) && isSingleChange(this.voters, voters);
    return isSafe && this.#log.voters.isCommitted(this.#log.commit) ? null : 'unsafe-voters';
  }

  #readIndex(context: number): void {
    const full = (this.#lead?.pendingReads ?? 0) >= this.#config.maxPendingReads;
    const reason = this.#refusal() ?? (full ? 'overloaded' : null);
    if (reason === null) this.#lead?.read(context);
    else this.#reads.push({ context, ok: false, reason, leader: this.#leader });
  }

  #persisted(seq: number): void {
    this.#messages.push(...this.#replica.confirm(seq));
    const { term, votedFor } = this.#replica.durableHardState;
    if (this.#role === 'candidate' && term === this.#term && votedFor === this.id) this.#countVote(this.id, true);
  }

  // ---- the end of a step

  #finish(): Effects {
    if (this.#lead !== null) {
      this.#log.commitTo(this.#lead.committable(this.#replica.durable));
      this.#lead.replicate(this.#replica.durable);
      this.#reads.push(...this.#lead.takeConfirmedReads());
    } else this.#following?.inferCommit();
    const persist = this.#replica.takeUnsaved({ term: this.#term, votedFor: this.#votedFor });
    const messages = [...this.#messages, ...this.#replica.sendAfterSync(this.#messagesAfterSync)];
    const install = this.#replica.takeSnapshot();
    const committed = this.#replica.takeDeliverable();
    const effects: Effects = {
      messages,
      persist,
      compact: this.#replica.takeCompacted(),
      install,
      committed,
      leadership: this.#reportLeadership(),
      proposal: this.#proposal,
      reads: this.#reads,
    };
    this.#messages = [];
    this.#messagesAfterSync = [];
    this.#reads = [];
    this.#proposal = null;
    return effects;
  }

  #leadership(): Leadership {
    return { leader: this.#leader, term: this.#term, role: this.#role, ready: this.ready };
  }

  #reportLeadership(): Leadership | null {
    const now = this.#leadership();
    const old = this.#reported;
    if (now.leader === old.leader && now.term === old.term && now.role === old.role && now.ready === old.ready)
      return null;
    this.#reported = now;
    return now;
  }

  #send(to: NodeId, message: Message): void {
    this.#messages.push({ to, message });
  }

  #sendAfterSync(to: NodeId, message: Message): void {
    this.#messagesAfterSync.push({ to, message });
  }

  #others(): NodeId[] {
    return this.#config.voters.filter((voter) => voter !== this.id);
  }
}

function isFromLeader({ type }: Message): boolean {
  return type === 'append' || type === 'commit' || type === 'heartbeat' || type === 'snapshot';
}
