import { CommitQueue, dueCommit, type DecidedCommit } from '../../commit/core/commit-queue.ts';
import { Coordinator, type CoordinatorEffect, type CoordinatorEvent } from '../../commit/core/coordinator.ts';
import { LogState, type LogSnapshot } from '../../commit/core/log-state.ts';
import { Participant, type ParticipantEffect, type ParticipantEvent } from '../../commit/core/participant.ts';
import type { LogCommand, LogEntry } from '../../commit/core/types.ts';
import { GROUPS_SINCE } from '../../commit/core/protocol-version.ts';
import { NO_LEADER } from '../../commit/core/reports.ts';
import { groupGid, parseGid } from '../../commit/gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { PeerMessage } from '../messages.ts';
import { Announcements, GROUP_LIMITS } from './announcements.ts';
import { Admission } from './admission.ts';
import { CommitReports } from './commit-reports.ts';
import { Finisher } from './finisher.ts';
import { Inquiries } from './inquiries.ts';
import { LOCK_LEASE } from './leader-duties.ts';
import { LeaseAgent } from './lease/lease-agent.ts';
import { LockAgent } from './lock-agent.ts';
import { Proposals } from './proposals.ts';
import type { NodeEffect, NodeEvent, NodeSettings, NodeState } from './types.ts';
import { Voice } from './voice.ts';

/**
 * Everything that one node decides, without doing any of it: the parts of the commit protocol joined with membership.
 * Production feeds it from sockets, PostgreSQL and the Raft driver; the simulator from its model. Effects must be
 * carried out in order, before the next event.
 */
export class NodeCore {
  readonly #settings: NodeSettings;
  #logState: LogState;
  /** Admissions up to here belong to earlier runs. */
  readonly #startedAt: LogIndex;
  readonly #queue: CommitQueue;
  readonly #coordinator: Coordinator;
  readonly #participant: Participant;
  readonly #inquiries: Inquiries;
  readonly #announcements: Announcements;
  readonly #reports: CommitReports;
  /** Groups that this run has named. */
  #groups = 0;
  readonly #proposals: Proposals;
  #state: NodeState = 'recovering';
  /**
   * A snapshot told of members that the coordinator does not know yet: what all that it knows have committed, some
   * member may lack.
   */
  #isOutdated = false;
  /** What was found prepared, while a gap keeps this node from making use of it. */
  #found: ReadonlyMap<Gid, string> | undefined;
  /** Held transactions whose sessions went while PostgreSQL was looked at: the look may still name them. */
  readonly #lostMeanwhile = new Set<Gid>();
  /** Own transactions that were parked while PostgreSQL was looked at, with their databases: the look may lack them. */
  readonly #parkedMeanwhile = new Map<Gid, string>();
  /** The last ROLLBACK entry. A node that has not read it would vote against those who have taken the rows since. */
  #lastRollback = 0 as LogIndex;
  /**
   * The log was read up to here without a hole: what a proposal may claim. Behind the log state while there is a gap.
   */
  #readUpTo: LogIndex;
  #fenced: string | undefined;
  /**
   * Why this node can't be the origin of anything, though its PostgreSQL is up and others' transactions are replayed
   * and voted for.
   */
  #unready: string | undefined;
  #isHistoryGone = false;
  /** It is being stopped, and does not come back in this run. */
  #isLeaving = false;
  /** The epoch that this run was admitted under, 0 while it is no member. */
  #epoch = 0 as Epoch;
  readonly #admission: Admission;
  readonly #voice: Voice;
  readonly #locks: LockAgent;
  readonly #leases: LeaseAgent;
  readonly #finisher: Finisher;
  #lastAsk = -Infinity;
  #leaderLostAt = -Infinity;
  /** Of the last tick. */
  #now = 0;
  /** Of the event in progress. */
  #instant = 0;
  #idle = 0;
  /** For when a `wake` was asked last. */
  #wakeAt: number | undefined;
  #wall = 0;
  #effects: NodeEffect[] = [];

  /**
   * A run begins with what its own disk holds: a snapshot, and the last entry of the restored Raft log. An ADMIT up to
   * there was used up by an earlier run, which may have given out transaction names under it.
   */
  constructor(settings: NodeSettings, snapshot?: LogSnapshot, lastIndex = 0 as LogIndex) {
    this.#settings = settings;
    this.#admission = new Admission(settings);
    this.#voice = new Voice(settings.self, settings.voters, (effect) => this.#effects.push(effect));
    const { recentCommits } = settings;
    this.#logState = snapshot === undefined ? new LogState(recentCommits) : LogState.restore(snapshot, recentCommits);
    this.#startedAt = lastIndex;
    this.#readUpTo = this.#logState.index;
    this.#queue = new CommitQueue(this.#logState.lastCommit, this.#logState.index);
    this.#coordinator = new Coordinator(settings);
    this.#announcements = new Announcements(settings.groups ?? GROUP_LIMITS);
    this.#reports = new CommitReports(settings.self);
    this.#proposals = this.#createProposals();
    this.#locks = this.#createLocks();
    this.#leases = this.#createLeases();
    this.#finisher = new Finisher(settings, {
      logState: () => this.#logState,
      isDone: (gid, index) => this.committed >= index && !this.knows(gid),
      wall: () => this.#wall,
      propose: (command) => this.#proposals.proposeToLeader(command),
      emit: (effect) => this.#effects.push(effect),
    });
    this.#participant = new Participant(settings.self, {
      hasEnded: (node, epoch) => this.#logState.hasEnded(node, epoch),
      isSettled: (gid) => !this.#coordinator.isUndecided(gid),
      unitOf: (gid) => this.#coordinator.unitOf(gid),
      isOwn: (gid) => this.#coordinator.has(gid),
      isCommitted: (gid) => this.#queue.has(gid),
      isInLog: (gid) => this.#queue.has(gid) || this.#logState.hasDecided(gid),
      isParked: (gid) => this.#logState.parked.has(gid),
    });
    this.#inquiries = new Inquiries(settings, {
      coordinator: this.#coordinator,
      participant: this.#participant,
      epoch: () => this.#epoch,
      readUpTo: () => this.#readUpTo,
      send: (to, message) => this.#send(to, message),
    });
  }

  /** The clock reading up to which sessions may go on with their advisory locks. */
  get lockLeaseEnd(): number {
    return this.#locks.leaseEnd;
  }

  get logState(): LogState {
    return this.#logState;
  }

  get state(): NodeState {
    return this.#fenced === undefined ? this.#state : 'fenced';
  }

  get fencedBecause(): string | undefined {
    return this.#fenced;
  }

  get epoch(): Epoch {
    return this.#epoch;
  }

  /** Everything up to here is committed in this node's PostgreSQL. */
  get committed(): LogIndex {
    return this.#queue.committed;
  }

  /** The last COMMIT that PostgreSQL is known to have stored; 0 until it has been asked. */
  get stored(): LogIndex {
    return this.#queue.postgres;
  }

  /** The highest log index whose COMMIT PREPARED may have been sent. */
  get handedOut(): LogIndex {
    return this.#queue.handedOut;
  }

  get queueLength(): number {
    return this.#queue.length;
  }

  get coordinator(): Pick<Coordinator, 'list' | 'namesOf'> {
    return this.#coordinator;
  }

  get participant(): Pick<Participant, 'list' | 'gids' | 'state'> {
    return this.#participant;
  }

  get leases(): Pick<LeaseAgent, 'has' | 'needsWaits' | 'tenure' | 'claims' | 'long' | 'migrations' | 'verify'> {
    return this.#leases;
  }

  get hasLeader(): boolean {
    return this.#proposals.leader !== undefined;
  }

  /** Why this node's voice in elections does not count, for operators; undefined if it does, or is not needed yet. */
  get voiceless(): string | undefined {
    return this.#voice.problem;
  }

  /** Whether a transaction is under way here, as its origin or not. */
  knows(gid: Gid): boolean {
    return this.#coordinator.has(gid) || this.#participant.state(gid) !== undefined;
  }

  /**
   * Whether a transaction that is prepared here is an own one that nothing waits for: named in this epoch, or in one
   * that ended without its COMMIT, which no snapshot hides. A PREPARE whose connection broke may be carried out that
   * late.
   */
  isAbandoned(gid: Gid): boolean {
    const parts = parseGid(gid);
    if (parts?.node !== this.#settings.self || this.knows(gid)) return false;
    if (!this.#queue.isComplete || this.#queue.has(gid)) return false;
    if (this.#logState.parked.has(gid)) return false;
    return parts.epoch === this.#epoch || this.#logState.hasEnded(parts.node, parts.epoch);
  }

  /**
   * Whether the last leader was lost so lately that the next one is to be awaited; else this node is cut off, or too
   * few are there to elect one.
   */
  get awaitsLeader(): boolean {
    return !this.hasLeader && this.#now - this.#leaderLostAt < this.#settings.heartbeatTimeout;
  }

  /** Why writes cannot be coordinated now; undefined when they can, if only after an election. */
  get refusal(): string | undefined {
    if (this.#fenced !== undefined) return `fenced: ${this.#fenced}`;
    if (this.#isLeaving) return 'its proxy is being stopped';
    if (!this.hasLeader && !this.awaitsLeader) return NO_LEADER;
    // What was committed before the admission may still be missing here; a transaction that begins without it would
    // overwrite it, as nothing holds its locks here.
    if (this.#state === 'member' && this.committed >= this.#epoch) return this.#unready;
    const pause = this.#admission.pause(this.#now);
    if (pause > 0)
      return `its votes were repeatedly late: it will ask for admission again in ${Math.ceil(pause / 1000)} s`;
    if (this.#state === 'recovering') return 'its PostgreSQL is not available';
    if (this.#isHistoryGone)
      return 'the other nodes no longer have the history that it lacks: it needs a copy of their data';
    return 'it is catching up with the cluster';
  }

  /**
   * Whether a node that leaves has nothing more to wait for: the log says that it is out, or the members would be too
   * few without it.
   */
  get hasLeft(): boolean {
    const { members } = this.#logState;
    if (this.#state === 'joining') return false; // it has asked to be let in, and may yet be
    return !members.has(this.#settings.self) || members.size <= this.#settings.minimumMembers;
  }

  #createProposals(): Proposals {
    return new Proposals(this.#settings, {
      logState: () => this.#logState,
      readUpTo: () => this.#readUpTo,
      now: () => this.#now,
      wall: () => this.#wall,
      emit: (effect) => this.#effects.push(effect),
      rejected: (term, command, reason) => this.#onRejected(term, command, reason),
    });
  }

  #createLeases(): LeaseAgent {
    return new LeaseAgent(this.#settings, {
      epoch: () => (this.state === 'member' ? this.#epoch : (0 as Epoch)),
      acceptsWrites: () => this.refusal === undefined,
      logState: () => this.#logState,
      committed: () => this.#queue.committed,
      handedOut: () => this.#queue.handedOut,
      isCommitting: (gid) => this.knows(gid) || this.#logState.hasDecided(gid),
      propose: (command) => this.#proposals.proposeToLeader(command),
      emit: (effect) => this.#effects.push(effect),
    });
  }

  #createLocks(): LockAgent {
    const { self, heartbeatTimeout, resendAfter, decisionTimeout } = this.#settings;
    return new LockAgent(
      { self, resendAfter, lease: LOCK_LEASE * heartbeatTimeout, patience: decisionTimeout },
      {
        epoch: () => (this.state === 'member' ? this.#epoch : (0 as Epoch)),
        committed: () => this.#queue.committed,
        propose: (command) => {
          this.#proposals.proposeToLeader(command);
        },
        knows: (waits) => this.#logState.locks.knows(waits),
        waitsForOthers: (waiting) => this.#logState.locks.waitsForOthers(waiting),
        emit: (effect) => this.#effects.push(effect),
      },
    );
  }

  /**
   * `now` is the clock of the ticks, read for this event, because groups are formed in less than a tick. `idle` is a
   * clock that runs only while the process has no work.
   */
  step(event: NodeEvent, now = event.type === 'tick' ? event.now : this.#now, idle = now): readonly NodeEffect[] {
    this.#effects = [];
    this.#instant = now;
    this.#idle = idle;
    this.#leases.setTime(now);
    this.#dispatch(event);
    this.#announceReady();
    this.#drainQueue();
    this.#finisher.settle();
    this.#leases.advance();
    return this.#effects;
  }

  #dispatch(event: NodeEvent): void {
    switch (event.type) {
      case 'entry':
        return this.#onEntry(event.entry);
      case 'install':
        return this.#onInstall(event.snapshot);
      case 'leadership':
        return this.#onLeadership(event);
      case 'append-refused':
        return this.#proposals.onAppendRefused(event.index);
      case 'message':
        return this.#onMessage(event.from, event.message);
      case 'link-up':
        return this.#onLinkUp(event.peer);
      case 'peer-stopped':
        return this.#proposals.excludeStopped(event.peer);
      case 'voting':
        this.#voice.begin(event.memory);
        this.#readOwnMemory();
        return this.#voice.ask(this.#proposals.leader?.node);
      case 'postgres-up':
        return this.#onPostgresUp(event);
      case 'postgres-down':
        return this.#onPostgresDown();
      case 'readiness':
        this.#unready = event.problem;
        return;
      case 'history-gone':
        this.#isHistoryGone = event.isSo;
        return;
      case 'leave':
        this.#isLeaving = true;
        return this.#askForExclusion();
      case 'committed':
        return this.#onCommitted(event.index);
      case 'member-committed':
        return this.#coordinate(event);
      case 'gap-filled':
        return this.#onGapFilled(event);
      case 'blocked':
        if (event.holder.type === 'backend' && event.holder.precedence !== undefined)
          this.#leases.blocksReplay(event.holder.precedence);
        return this.#participate(event);
      case 'applied':
      case 'caught-up':
        return this.#participate(event);
      case 'rolled-back':
        this.#coordinate(event);
        return this.#participate(event);
      case 'decoding':
        return this.#coordinate({ ...event, now: this.#now });
      case 'partly-decoded':
        return this.#onPartlyDecoded(event);
      case 'decoded':
        return this.#onDecoded(event);
      case 'begin':
        return this.#onBegin(event);
      case 'finish':
        return this.#finisher.begin(event, this.#now);
      case 'prepared':
        return this.#coordinate({ type: 'prepared', gid: event.gid, now: this.#now });
      case 'prepare-failed':
      case 'prepare-unknown':
      case 'still-held':
      case 'abort':
        return this.#coordinate(event);
      case 'lost':
        if (this.#state === 'recovering') this.#lostMeanwhile.add(event.gid);
        return this.#coordinate(event);
      case 'claim':
      case 'lease-time':
      case 'lease-silence':
      case 'lease-enter':
      case 'lease-hurry':
      case 'lease-leave':
      case 'lease-yield':
      case 'lease-migrate':
      case 'lease-queue':
      case 'lease-suspend':
      case 'locks-listed':
      case 'locks-held':
      case 'lease-waits':
        return this.#leases.step(event);
      case 'lock-request':
        return this.#locks.onRequest(event.request);
      case 'lock-late':
        return this.#locks.onLate(event.session);
      case 'locks-confirmed':
        return this.#locks.onConfirmed(event.sentAt, event.index, this.#logState.index);
      case 'wake':
        // A timer may be early.
        this.#wakeAt = undefined;
        return;
      case 'tick':
        return this.#onTick(event.now, event.wall);
    }
  }

  #onBegin(event: Extract<NodeEvent, { type: 'begin' }>): void {
    const dependsOn = Math.max(this.#queue.handedOut, this.#lastRollback) as LogIndex;
    this.#announcements.begin(event.gid, dependsOn);
    this.#leases.committing(event.gid);
    // Field by field, as V8 makes a copy of an event that comes in so many shapes in its slowest way.
    const { type, gid, database, everywhere, serializable, held, parkAs } = event;
    this.#coordinate({ type, gid, database, everywhere, serializable, held, parkAs, dependsOn, now: this.#now });
  }

  // ---- the log

  #onEntry(entry: LogEntry): void {
    const { index, command } = entry;
    const wasMember = command?.type === 'commit' && this.#epoch !== 0;
    const outcomes = this.#logState.apply(index, command);
    if (command?.type === 'commit') this.#onDecision(index, command, wasMember);
    else if (command?.type === 'park') this.#handOverParked();
    else if (command?.type === 'rollback') this.#onRollback(index, command);
    else if (command?.type === 'voter') this.#readOwnMemory();
    else if (command?.type === 'admit' || command?.type === 'exclude') this.#onMembership(index, command);
    this.#queue.applied(index);
    this.#locks.onEntry(index, command, outcomes);
    this.#onRead();
    this.#onProgress();
    this.#proposals.resumeDuties();
  }

  /** The log has been read up to the log state's index. */
  #onRead(): void {
    if (this.#isBlind) return;
    this.#readUpTo = this.#logState.index;
    this.#participate({ type: 'log-applied', index: this.#readUpTo });
  }

  /**
   * A snapshot stands for COMMIT entries not known here: nothing may be taken to be aborted because it is not found.
   */
  get #isBlind(): boolean {
    return !this.#queue.isComplete;
  }

  #onDecision(index: LogIndex, command: Extract<LogCommand, { type: 'commit' }>, member: boolean): void {
    if (command.finishedBy !== undefined) {
      this.#finisher.onEnd(index, command);
      member &&= this.#logState.parked.lackedBy(this.#settings.self) !== index;
    }
    if (index <= this.#queue.committed) return;
    const { gid, members, database, time, dependsOn, notify } = command;
    const entry = { index, gid, database, time, dependsOn, notify, ...(members !== undefined && { members }) };
    if (!this.#queue.add(entry)) return;
    if (member) this.#reports.decided(index, command);
    if (this.#coordinator.isLost(gid)) this.#coordinate({ type: 'decided', gid, index });
    // What is prepared for others is not known while recovering: sorted out when it is.
    if (this.#state !== 'recovering' || this.#coordinator.has(gid)) this.#decide(entry, member);
  }

  #decide(entry: DecidedCommit, member: boolean): void {
    const { gid, members, index, database, dependsOn } = entry;
    if (this.#coordinator.has(gid)) {
      this.#announcements.decided(gid, index, this.#instant);
      this.#coordinate({ type: 'decided', gid, index });
    } else {
      this.#participate({ type: 'decided', gid, members, index, database, dependsOn, member });
    }
  }

  /** From its PARK on, the origin of a transaction is a holder like any other. */
  #handOverParked(): void {
    for (const { gid, index, database } of this.#logState.parked.list()) {
      if (!this.#coordinator.has(gid)) continue;
      this.#coordinate({ type: 'parked', gid, index });
      this.#participate({ type: 'taken-over', gid, database });
      if (this.#state === 'recovering') this.#parkedMeanwhile.set(gid, database);
    }
  }

  #onRollback(index: LogIndex, command: Extract<LogCommand, { type: 'rollback' }>): void {
    this.#lastRollback = index;
    this.#finisher.onEnd(index, command);
    this.#participate({ type: 'not-active', gid: command.gid, asOf: 0 as LogIndex });
  }

  /** Parked transactions that the log takes this node to hold, and that are not here: its data are a copy. */
  get #lostParked(): Gid[] {
    const held = this.#logState.parked.heldBy(this.#settings.self).map(({ gid }) => gid);
    return held.filter((gid) => this.#participant.state(gid) !== 'prepared');
  }

  #onMembership(index: LogIndex, command: Extract<LogCommand, { type: 'admit' | 'exclude' }>): void {
    const { node } = command;
    const ended = (command.type === 'admit' ? index - 1 : command.epoch) as Epoch;
    if (node === this.#settings.self) this.#onOwnMembership(index, command);
    if (!this.#isBlind) {
      this.#coordinate({ type: 'members', members: this.#logState.members });
      this.#participate({ type: 'epoch-ended', node, epoch: ended });
    }
    if (this.#epoch === (index as number)) this.#participate({ type: 'admitted' });
    this.#effects.push({ type: 'members-changed' });
  }

  #onOwnMembership(index: LogIndex, command: LogCommand): void {
    // An ADMIT that is silent on what this node has lost was asked for with its former data.
    const isOld = index <= this.#startedAt || this.#lostParked.length > 0;
    if (command.type === 'admit' && this.#state === 'joining' && !isOld) {
      this.#state = 'member';
      this.#epoch = index as number as Epoch;
      this.#admission.admitted(this.#now);
    } else if (this.#epoch !== 0) {
      if (command.type === 'exclude') this.#admission.excluded(this.#now, command.slow === true);
      // Excluded; or admitted when it was no longer ready for that, so it has to ask again.
      this.#leave();
    }
  }

  /** Out of the cluster: find out anew what this node's PostgreSQL has before asking to be let in again. */
  #leave(): void {
    this.#epoch = 0 as Epoch;
    this.#locks.left('it is no longer a member of the cluster');
    if (this.#state === 'recovering') return;
    this.#state = 'recovering';
    this.#participate({ type: 'left' });
    if (!this.#isLeaving) this.#effects.push({ type: 'recover' });
  }

  /** The parts are told what the snapshot says once it is known which commits it stands for. */
  #onInstall(snapshot: LogSnapshot): void {
    this.#logState = LogState.restore(snapshot, this.#settings.recentCommits);
    this.#queue.skip(this.#logState.lastCommit, this.#logState.index);
    this.#isOutdated = true;
    this.#leave();
    this.#handOverParked();
    if (this.#found !== undefined) this.#rejoin(this.#found);
    this.#readOwnMemory();
    this.#effects.push({ type: 'members-changed' });
  }

  #onLeadership(event: Extract<NodeEvent, { type: 'leadership' }>): void {
    const { leader } = this.#proposals;
    this.#proposals.onLeadership(event);
    if (leader !== undefined && !this.hasLeader) this.#leaderLostAt = this.#now;
    this.#admission.leaderChanged();
    this.#coordinate({ type: 'leader', leader: this.#proposals.leader });
    this.#locks.leaderChanged();
    this.#finisher.leaderChanged();
  }

  #readOwnMemory(): void {
    this.#voice.read(this.#logState.memoryOf(this.#settings.self));
  }

  #onRejected(term: number, command: LogCommand, reason: Extract<PeerMessage, { t: 'rejected' }>['reason']): void {
    if (command.type === 'commit' || command.type === 'park') {
      this.#coordinate({ type: 'rejected', gid: command.gid, term, attempt: command.attempt, reason });
    }
  }

  // ---- peers

  #onMessage(from: NodeId, message: PeerMessage): void {
    switch (message.t) {
      case 'beat':
        this.#proposals.duties?.onBeat(from, message, this.#instant);
        return this.#onCommittedElsewhere(from, message.committed);
      case 'announce': {
        const { gid, members, database, dependsOn } = message;
        if (this.#state === 'member' || this.#state === 'joining')
          this.#participate({ type: 'announced', gid, members, database, dependsOn });
        return;
      }
      case 'vote':
        return this.#coordinate({
          type: 'vote',
          gid: message.gid,
          node: from,
          epoch: message.epoch,
          error: message.error,
        });
      case 'progress':
        if (message.isBlocked === true) this.#leases.claims.get(message.gid)?.replayWaits();
        return this.#coordinate({ type: 'progress', gid: message.gid, now: this.#now });
      case 'not-active':
        // A snapshot may hide its COMMIT at or before that index. It is asked about again until that is known.
        if (message.asOf > 0 && this.#isBlind) return;
        return this.#participate({ type: 'not-active', gid: message.gid, asOf: message.asOf });
      case 'ask':
        return this.#inquiries.onAsk(from, message.gids);
      case 'contend':
        return this.#coordinate({ type: 'contended', gid: message.loser, by: message.winner, table: message.table });
      case 'propose':
        return this.#proposals.onProposal(from, message);
      case 'rejected':
        return this.#onRejected(message.term, message.command, message.reason);
      case 'suspect':
        return this.#proposals.exclude(message.node, message.epoch, message.reason, message.slow);
      case 'committed':
        return this.#onCommittedElsewhere(from, message.index);
      case 'want-lease':
      case 'stand-in':
      case 'stand-in-ready':
      case 'long-transactions':
      case 'migrations':
      case 'claims':
      case 'rulings':
        return this.#leases.onMessage(from, message);
      case 'memories':
      case 'memory':
        return this.#voice.onMessage(from, message);
      case 'let-in':
        return this.#proposals.letIn(from, message.memory);
      case 'raft':
      case 'fetch':
      case 'history':
      case 'clone':
      case 'read-index':
      case 'read-index-is':
      case 'outcome':
      case 'outcome-is':
      case 'want-table-users':
      case 'table-users':
      case 'want-block':
      case 'block-answer':
      case 'want-digests':
      case 'digests':
      case 'report':
        throw new Error(`"${message.t}" is not for the node core`);
    }
  }

  #onCommittedElsewhere(node: NodeId, index: LogIndex): void {
    this.#finisher.onCommittedElsewhere(node, index);
    if (!this.#isOutdated) this.#coordinate({ type: 'committed', node, index });
  }

  #onLinkUp(peer: NodeId): void {
    this.#voice.askOne(peer);
    for (const gid of this.#announcements.gids()) {
      if (this.#coordinator.isUndecided(gid)) this.#announce(gid, peer);
    }
    this.#inquiries.askOne(peer);
  }

  /** No member can vote before the decoder has the rest, so the coordinator does not wait for votes yet. */
  #onPartlyDecoded({ gid, database }: Extract<NodeEvent, { type: 'partly-decoded' }>): void {
    if (!this.#coordinator.isUndecided(gid)) this.#effects.push({ type: 'release', gid });
    else if (this.#announcements.sendEarly(gid, database, this.#instant)) this.#announceToMembers(gid);
  }

  /**
   * The decoder has all changes of an own prepared transaction; `data` when they are small enough to travel at once.
   */
  #onDecoded({ gid, database, data, alone }: Extract<NodeEvent, { type: 'decoded' }>): void {
    // One that was named under an ended epoch, and is about to be aborted for it, must not take others with it.
    // A long one is replayed by its stand-ins.
    const isAlone = alone || parseGid(gid)?.epoch !== this.#epoch || this.#leases.long.own.has(gid);
    if (!this.#coordinator.isUndecided(gid) || !this.#announcements.complete(gid, database, data, isAlone))
      this.#effects.push({ type: 'release', gid });
    else if (this.#announcements.get(gid) !== undefined) this.#announceToAll(gid); // sent early, or decoded again
  }

  /** What is ready goes to the members, as far as it need not wait for more; see Announcements. */
  #announceReady(): void {
    const now = this.#instant;
    const canJoin = this.#logState.version >= GROUPS_SINCE ? (gid: Gid) => this.#coordinator.canJoin(gid) : undefined;
    let unit: readonly Gid[] | undefined;
    while ((unit = this.#announcements.next(canJoin, now, this.#idle)) !== undefined) {
      if (unit.length === 1) {
        this.#announcements.send(unit[0], now);
        this.#announceToAll(unit[0]);
        continue;
      }
      const gid = groupGid(unit, ++this.#groups);
      this.#announcements.sendGroup(gid, unit, now);
      this.#coordinate({ type: 'group', gid, members: unit, now: this.#now });
      this.#announceToAll(gid);
    }
    const at = this.#announcements.waitsUntil;
    if (at !== this.#wakeAt) this.#effects.push({ type: 'wake', after: at === undefined ? undefined : at - now });
    this.#wakeAt = at;
  }

  #announceToAll(gid: Gid): void {
    this.#announceToMembers(gid);
    this.#coordinate({ type: 'announced', gid, now: this.#now });
  }

  #announceToMembers(gid: Gid): void {
    for (const node of this.#logState.members.keys()) if (node !== this.#settings.self) this.#announce(gid, node);
  }

  #announce(gid: Gid, to: NodeId): void {
    const announcement = this.#announcements.get(gid);
    if (announcement !== undefined) this.#send(to, { t: 'announce', gid, ...announcement });
  }

  #send(to: NodeId, message: PeerMessage): void {
    this.#effects.push({ type: 'send', to, message });
  }

  // ---- this node's PostgreSQL

  #onPostgresUp({ committed, progress, prepared }: Extract<NodeEvent, { type: 'postgres-up' }>): void {
    if (this.#state !== 'recovering') throw new Error(`PostgreSQL came up while ${this.#state}`);
    this.#queue.recovered(committed, progress);
    this.#rejoin(prepared);
  }

  /** What PostgreSQL has is known: compare it with the log, or find out first what the log had. */
  #rejoin(found: ReadonlyMap<Gid, string>): void {
    const prepared = new Map([...found, ...this.#parkedMeanwhile].filter(([gid]) => !this.#lostMeanwhile.has(gid)));
    this.#found = prepared;
    if (this.#isBlind) {
      this.#effects.push({ type: 'gap', from: this.#queue.postgres, to: this.#queue.from });
      return;
    }
    this.#lostMeanwhile.clear();
    this.#parkedMeanwhile.clear();
    this.#found = undefined;
    this.#state = 'catching-up';
    this.#participate({ type: 'recovered', prepared });
    this.#coordinate({ type: 'recovered', prepared: new Set(prepared.keys()) });
    for (const entry of [...this.#queue.pending()]) this.#decide(entry, false);
    this.#coordinate({ type: 'members', members: this.#logState.members });
    this.#isOutdated = false;
    this.#onRead();
    this.#onProgress();
  }

  #onGapFilled({ from, to, entries }: Extract<NodeEvent, { type: 'gap-filled' }>): void {
    if (this.#found === undefined || from !== this.#queue.postgres || to !== this.#queue.from) return;
    this.#queue.fill(entries);
    this.#rejoin(this.#found);
  }

  #onPostgresDown(): void {
    this.#found = undefined;
    if (this.#state === 'recovering') return;
    this.#state = 'recovering';
    this.#locks.left('its PostgreSQL is not available');
    this.#participate({ type: 'left' });
  }

  #onCommitted(index: LogIndex): void {
    this.#queue.done(index);
    this.#admission.committed(this.#now);
    this.#onProgress();
  }

  /** The committed index may have moved on: by a commit, or past entries that commit nothing. */
  #onProgress(): void {
    if (this.#state === 'recovering') return;
    const index = this.#queue.committed;
    this.#announcements.committed(index, this.#instant, this.#idle);
    this.#participate({ type: 'committed', index });
    this.#coordinate({ type: 'committed', node: this.#settings.self, index });
    for (const node of this.#reports.due(index)) this.#send(node, { t: 'committed', index });
    this.#locks.onCommitted();
  }

  #drainQueue(): void {
    if (this.#state === 'recovering' || this.#fenced !== undefined) return;
    const isPrepared = ({ gid }: DecidedCommit) =>
      this.#coordinator.has(gid) || this.#participant.state(gid) === 'decided';
    let entry: DecidedCommit | undefined;
    while ((entry = this.#queue.next(isPrepared)) !== undefined)
      this.#effects.push({ type: 'commit', entry: dueCommit(entry, this.#namesOf(entry)) });
  }

  #namesOf({ gid, index }: DecidedCommit): readonly Gid[] {
    const names = this.#coordinator.has(gid) ? this.#coordinator.namesOf(gid) : this.#participant.namesOf(gid);
    if (names.length === 0)
      throw new Error(`I7 violated: nothing is left of ${gid}, and entry ${index} is not committed`);
    return names;
  }

  // ---- time

  #onTick(now: number, wall: number): void {
    this.#now = now;
    this.#wall = wall;
    this.#coordinate({ type: 'tick', now });
    if (this.#state === 'member') this.#proposals.duties?.onOwnTick(this.#epoch, now);
    this.#proposals.tick(now);
    this.#locks.tick(now);
    this.#leases.tick();
    this.#finisher.tick(now);
    this.#askForExclusion();
    this.#askForAdmission();
    if (now - this.#lastAsk < this.#settings.resendAfter) return;
    this.#lastAsk = now;
    this.#inquiries.ask();
    this.#voice.ask(this.#proposals.leader?.node);
  }

  /**
   * A member that is being stopped, is without its PostgreSQL or cannot catch up asks to be excluded, rather than let
   * the others wait for its votes.
   */
  #askForExclusion(): void {
    const { self } = this.#settings;
    // One that leaves may have been let in without having noticed.
    const epoch = this.#isLeaving ? this.#logState.members.get(self) : this.#epoch;
    if (epoch === undefined || epoch === 0) return;
    const needsCopy = this.#isHistoryGone ? 'the other nodes no longer have the history that it lacks' : undefined;
    const problem = this.#state === 'recovering' ? 'its PostgreSQL is not available' : needsCopy;
    const reason = this.#fenced ?? (this.#isLeaving ? 'its proxy is being stopped' : problem);
    if (reason !== undefined) this.#proposals.suspect(self, epoch, reason, false);
  }

  #askForAdmission(): void {
    if (!this.hasLeader || this.#fenced !== undefined || this.#isHistoryGone || this.#isLeaving) return;
    if (this.#state !== 'catching-up' && this.#state !== 'joining') return;
    // A log that was lost holds admissions of an earlier life, which must not be taken for the answer: what lets its
    // voice count comes after them.
    if (this.#voice.problem !== undefined) return;
    if (!this.#admission.isTime(this.#now, this.#queue.length)) return;
    this.#state = 'joining';
    const { self } = this.#settings;
    const lost = this.#lostParked;
    const command: LogCommand = {
      type: 'admit',
      node: self,
      previous: this.#logState.lastEpoch(self),
      time: this.#wall,
      ...(lost.length > 0 && { lost }),
    };
    this.#proposals.proposeToLeader(command);
  }

  // ---- effects of the parts

  #coordinate(event: CoordinatorEvent): void {
    for (const effect of this.#coordinator.step(event)) this.#onCoordinatorEffect(effect);
  }

  #onCoordinatorEffect(effect: CoordinatorEffect): void {
    switch (effect.type) {
      case 'propose':
        return this.#propose(effect);
      case 'tell-aborted':
        // Never proposed, so final whatever the log says: the receiver need not wait for any entry.
        for (const node of this.#settings.nodes) {
          if (node !== this.#settings.self) this.#send(node, { t: 'not-active', gid: effect.gid, asOf: 0 as LogIndex });
        }
        return;
      case 'announce':
        return this.#announce(effect.gid, effect.to);
      case 'announce-alone':
        this.#announcements.sendAlone(effect.gid);
        return this.#announceToAll(effect.gid);
      case 'suspect': {
        const reason = `no vote for ${effect.gid} within member.vote_timeout`;
        return this.#proposals.suspect(effect.node, effect.epoch, reason, true);
      }
      case 'release':
        this.#announcements.release(effect.gid);
        this.#effects.push(effect);
        return;
      case 'rollback-prepared':
        if (this.#state !== 'recovering') this.#effects.push(effect);
        return;
      case 'answer':
        if (effect.outcome.type === 'aborted' && effect.outcome.error.sqlstate === '40001') this.#announcements.lost();
        this.#effects.push(effect);
        return;
      case 'confirm-held':
        this.#effects.push(effect);
        return;
      case 'lacking':
        if (this.#state === 'recovering') return;
        this.#onPostgresDown();
        this.#effects.push({ type: 'recover' });
        return;
    }
  }

  #propose(effect: Extract<CoordinatorEffect, { type: 'propose' }>): void {
    const { gid, members, database, dependsOn, notify, serializable, attempt, parkAs } = effect;
    // A snapshot may hide both its PARK and its ROLLBACK, and a second PARK would bring back what is gone.
    if (parkAs !== undefined && parseGid(gid)?.epoch !== this.#epoch) return;
    const time = this.#wall;
    const command: LogCommand = {
      ...(parkAs === undefined
        ? { type: 'commit', gid, database, time, dependsOn, notify, attempt }
        : { type: 'park', gid, database, time, ...parkAs, isSerializable: serializable !== undefined, attempt }),
      ...(members !== undefined && { members }),
      ...(serializable !== undefined && { serializable }),
      ...(this.#logState.parked.lackedBy(this.#settings.self) !== undefined && { committed: this.committed }),
    };
    this.#proposals.propose(effect.to, effect.term, command, effect.votes);
    // Every member has their locks now, and a handover of the lease follows this proposal into the log.
    for (const name of members ?? [gid]) this.#leases.proposed(name);
  }

  #participate(event: ParticipantEvent): void {
    for (const effect of this.#participant.step(event)) this.#onParticipantEffect(effect);
  }

  #onParticipantEffect(effect: ParticipantEffect): void {
    switch (effect.type) {
      case 'vote':
        // Without an epoch a vote says nothing; it is given again at admission. An earlier run of this node needs none.
        if (this.#epoch !== 0 && effect.to !== this.#settings.self)
          this.#send(effect.to, { t: 'vote', gid: effect.gid, epoch: this.#epoch, error: effect.error });
        return;
      case 'contend':
        if (effect.to === this.#settings.self) {
          return this.#coordinate({ type: 'contended', gid: effect.loser, by: effect.winner, table: effect.table });
        }
        return this.#send(effect.to, { t: 'contend', loser: effect.loser, winner: effect.winner, table: effect.table });
      case 'awaits':
        return this.#send(effect.to, { t: 'progress', gid: effect.gid, isBlocked: true });
      case 'abort':
        return this.#coordinate(effect);
      case 'missing':
        if (effect.member)
          this.#fence(`I2 violated: log entry ${effect.index} commits ${effect.gid}, which is not prepared here`);
        else this.#effects.push(effect);
        return;
      case 'rollback-prepared':
        if (this.#state !== 'recovering') this.#effects.push(effect);
        return;
      default:
        this.#effects.push(effect);
    }
  }

  /**
   * Something that must never be has been seen: this node stops taking part until an operator, or a re-clone, helps.
   */
  #fence(reason: string): void {
    if (this.#fenced !== undefined) return;
    this.#fenced = reason;
    this.#locks.left('it no longer takes part in the cluster');
    this.#effects.push({ type: 'fenced', reason });
  }
}
