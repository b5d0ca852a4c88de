import type { Coordinator } from '../../commit/core/coordinator.ts';
import type { LogState, LogSnapshot } from '../../commit/core/log-state.ts';
import type { Participant } from '../../commit/core/participant.ts';
import { parseGid } from '../../commit/gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { PeerMessage } from '../messages.ts';
import { createCoreParts, type CoreParts } from './core-parts.ts';
import type { Following } from './following.ts';
import type { Health } from './health/health.ts';
import type { LeaseAgent } from './lease/lease-agent.ts';
import { LocalLog } from './local-log.ts';
import { NodeContext } from './node-context.ts';
import type { OwnProof } from './proof/own-proof.ts';
import type { ReadOrder } from './reads/read-order.ts';
import type { SettingDifference } from './settings-agreement.ts';
import type { NodeEffect, NodeEvent, NodeSettings, NodeState } from './types.ts';

/**
 * The state machine of one node: it takes events and returns effects, without any I/O. This class routes each event to
 * the parts that core-parts.ts lists. In production the events come from sockets, PostgreSQL and the Raft driver; in
 * the simulator they come from its model. Effects must be carried out in order, before the next event.
 */
export class NodeCore {
  readonly #node: NodeContext;
  readonly #parts: CoreParts;
  #lastAsk = -Infinity;

  /**
   * `snapshot` and `lastIndex` describe the Raft log that was restored from disk. If this node's epoch began at or
   * before `lastIndex`, the node does not resume it, because an earlier proxy process may already have assigned gids in
   * it.
   */
  constructor(settings: NodeSettings, snapshot?: LogSnapshot, lastIndex = 0 as LogIndex) {
    this.#node = new NodeContext(settings, new LocalLog(snapshot, lastIndex, settings.recentCommits));
    this.#parts = createCoreParts(this.#node, (gid) => this.isInProgress(gid));
  }

  get state(): NodeState {
    return this.#parts.membership.state;
  }

  get fencedBecause(): string | undefined {
    return this.#parts.membership.fencedBecause;
  }

  get epoch(): Epoch {
    return this.#parts.membership.epoch;
  }

  get hasLeader(): boolean {
    return this.#parts.membership.hasLeader;
  }

  get awaitsLeader(): boolean {
    return this.#parts.membership.awaitsLeader;
  }

  get refusal(): string | undefined {
    return this.#parts.membership.refusal;
  }

  /** Undefined unless this node is a follower. */
  get following(): Pick<Following, 'currentUntil' | 'isReplayOverdue' | 'lagAt' | 'problemAt'> | undefined {
    return this.#parts.following;
  }

  /** Whether every data node is a member, which a follower never is. */
  get hasAllMembers(): boolean {
    return this.logState.members.size >= this.#node.dataNodes;
  }

  get hasLeft(): boolean {
    return this.#parts.membership.hasLeft;
  }

  /** The monotonic time until which sessions may rely on their advisory locks. */
  get locksValidUntil(): number {
    return this.#parts.locks.validUntil;
  }

  get proof(): Pick<OwnProof, 'validUntil' | 'request'> {
    return this.#parts.proofs.own;
  }

  get reads(): Pick<ReadOrder, 'delaysReads' | 'inFlight' | 'originFirst'> {
    return this.#parts.reads;
  }

  /** The node on which nearly all recent commits have originated. */
  get mainWriter(): NodeId | undefined {
    return this.#parts.mainWriter.current;
  }

  get logState(): LogState {
    return this.#node.log.state;
  }

  /** The log index up to which the local server has committed every entry. */
  get committed(): LogIndex {
    return this.#node.log.queue.committed;
  }

  /** The index of the last COMMIT entry known to be committed in PostgreSQL, or 0 before the server is first read. */
  get stored(): LogIndex {
    return this.#node.log.queue.lastPostgresCommit;
  }

  /** The highest log index whose COMMIT PREPARED may have been sent. */
  get dispatched(): LogIndex {
    return this.#node.log.queue.dispatched;
  }

  get queueLength(): number {
    return this.#node.log.queue.length;
  }

  get coordinator(): Pick<Coordinator, 'list' | 'gidsToCommit'> {
    return this.#parts.origin.coordinator;
  }

  get participant(): Pick<Participant, 'list' | 'gids' | 'state'> {
    return this.#parts.peers.participant;
  }

  get health(): Pick<Health, 'report' | 'isChecking' | 'impairments' | 'latenciesOf' | 'isResponsive' | 'shortages'> {
    return this.#parts.health;
  }

  get settingDifferences(): readonly SettingDifference[] {
    return this.#parts.agreement.differences;
  }

  get leases(): Pick<LeaseAgent, 'has' | 'needsWaits' | 'tenure' | 'claims' | 'long' | 'migrations' | 'verify'> {
    return this.#parts.leases;
  }

  /**
   * A message for operators that explains why this node has no voting right. Undefined if the node has the right. Also
   * undefined until the log on disk is confirmed to belong to this node.
   */
  get votingRightProblem(): string | undefined {
    return this.#parts.voting.problem;
  }

  isOnAllMembers(index: LogIndex): boolean {
    return this.#parts.visibility.isOnAllMembers(index);
  }

  /** Whether this node's coordinator or participant has the transaction in progress. */
  isInProgress(gid: Gid): boolean {
    const { origin, peers } = this.#parts;
    return origin.coordinator.has(gid) || peers.participant.state(gid) !== undefined;
  }

  /** Whether a transaction that originated on this node is neither aborted nor locally committed. */
  mayCommit(gid: Gid): boolean {
    const { queue, state } = this.#node.log;
    return this.#parts.origin.coordinator.isUndecided(gid) || queue.has(gid) || state.clientPrepared.has(gid);
  }

  /**
   * Whether a locally prepared transaction originated on this node and can never commit. Such a transaction appears if
   * PostgreSQL executes PREPARE TRANSACTION long after the connection broke. The result is true only if:
   *
   * - the gid is from the current epoch or an ended epoch;
   * - the log has no decision for the transaction, and no missing entries that could contain one.
   */
  isAbandoned(gid: Gid): boolean {
    const parts = parseGid(gid);
    if (parts?.node !== this.#node.settings.self || this.isInProgress(gid)) return false;
    if (!this.#node.log.queue.isComplete || this.#node.log.queue.has(gid)) return false;
    if (this.#node.log.state.clientPrepared.has(gid)) return false;
    return parts.epoch === this.#parts.membership.epoch || this.#node.log.state.hasEnded(parts.node, parts.epoch);
  }

  /**
   * Handles one event and returns its effects. `now` is a fresh reading of the monotonic clock, because ticks are too
   * coarse for timing groups of commits. `idle` is a clock that runs only while the process has no work.
   */
  step(event: NodeEvent, now = event.type === 'tick' ? event.now : this.#node.now, idle = now): readonly NodeEffect[] {
    const { origin, decisions, finisher, leases } = this.#parts;
    const effects = this.#node.beginStep(now, idle);
    leases.setTime(now);
    this.#dispatch(event);
    origin.announceReady();
    decisions.commitReady();
    finisher.answerFinished();
    leases.advance();
    this.#parts.following?.advance();
    return effects;
  }

  #dispatch(event: NodeEvent): void {
    const { membership, recovery, logReader, origin, peers, decisions, finisher, proposals, voting, locks, leases } =
      this.#parts;
    switch (event.type) {
      case 'entry':
        logReader.onEntry(event.entry);
        this.#parts.following?.onEntry(event.entry.index);
        return this.#parts.reads.onEntry();
      case 'install':
        return logReader.onInstall(event.snapshot);
      case 'leadership':
        return this.#onLeadership(event);
      case 'append-refused':
        return proposals.onAppendRefused(event.index);
      case 'message':
        return this.#onMessage(event.from, event.message);
      case 'link-up':
        return this.#onLinkUp(event.peer);
      case 'change-voters':
        return proposals.changeVoters(event.voters);
      case 'append-no-op':
        return proposals.appendNoOp();
      case 'peer-stopped':
        return this.#parts.exclusions.onStopped(event.peer);
      case 'leadership-confirmed':
        return this.#parts.proofs.onConfirmed(event);
      case 'read-index':
        return this.#parts.following?.onAnswer(event);
      case 'voting':
        if (this.#parts.following !== undefined) return;
        voting.begin(event.memory);
        logReader.readVoterState();
        return voting.ask(proposals.leader?.node);
      case 'postgres-up':
        membership.setPostgres(true);
        recovery.onPostgresUp(event);
        return this.#parts.schemaOrder.recovered(event.prepared);
      case 'postgres-down':
        membership.setPostgres(false);
        return recovery.onPostgresDown();
      case 'readiness':
        return membership.setReadiness(event.problem);
      case 'history-gone':
        return membership.setHistoryLost(event.isLost);
      case 'leave':
        return membership.leave();
      case 'keep-out':
        return membership.setKeptOut(event.isKeptOut);
      case 'checked':
        return this.#parts.health.onChecked(event);
      case 'tested':
        return this.#parts.health.onTested(event);
      case 'committed':
        return decisions.onCommitted(event.index);
      case 'notifies':
        return this.#parts.visibility.report(event.index);
      case 'clients':
        return this.#parts.reads.originFirst.setClients(event.mayBePresent);
      case 'resumed':
        this.#parts.following?.reset();
        return this.#parts.proofs.own.revoke();
      case 'member-committed':
        return origin.step(event);
      case 'gap-filled':
        return recovery.onGapFilled(event);
      case 'blocked':
        if (event.holder.type === 'backend' && event.holder.precedence !== undefined)
          leases.blocksReplay(event.holder.precedence);
        return peers.step(event);
      case 'caught-up':
        membership.onFetched();
        return peers.step(event);
      case 'applied':
        this.#parts.health.onError(event.error);
        return peers.step(event);
      case 'rolled-back':
        origin.step(event);
        peers.step(event);
        return this.#parts.reads.inFlight.removeFinished();
      case 'decoding':
        return origin.step({ ...event, now: this.#node.now });
      case 'partly-decoded':
        return origin.onPartlyDecoded(event);
      case 'decoded':
        return origin.onDecoded(event);
      case 'schema-use':
        if (!origin.coordinator.isInternal(event.gid)) this.#parts.schemaOrder.add(event);
        return;
      case 'begin':
        return origin.onBegin(event);
      case 'finish':
        return finisher.begin(event, this.#node.now);
      case 'prepared':
        return origin.step({ type: 'prepared', gid: event.gid, now: this.#node.now });
      case 'prepare-failed':
        this.#parts.health.onError(event.error);
        return origin.step(event);
      case 'prepare-unknown':
      case 'still-held':
      case 'abort':
        return origin.step(event);
      case 'lost':
        recovery.onSessionLost(event.gid);
        return origin.step(event);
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
        return leases.step(event);
      case 'lock-request':
        return locks.onRequest(event.request);
      case 'lock-late':
        return locks.onLate(event.session);
      case 'locks-confirmed':
        return locks.onConfirmed(event.sentAt, event.index, this.#node.log.state.index);
      case 'wake':
        return origin.onWake();
      case 'tick':
        return this.#onTick(event.now, event.wall);
    }
  }

  #onMessage(from: NodeId, message: PeerMessage): void {
    const { origin, peers, inquiries, proposals, proofs, exclusions, voting, leases } = this.#parts;
    switch (message.t) {
      case 'beat':
        if (this.#node.settings.followers?.includes(from) === true) return;
        this.#parts.health.onBeat(from, message);
        proofs.onBeat(from, message);
        proposals.onBeat(from, message, this.#node.instant);
        return this.#onCommittedElsewhere(from, message.committed);
      case 'announce':
        return peers.onAnnounce(message);
      case 'vote':
        if (message.isOriginFirst === true) this.#parts.reads.onPromise(message.gid, [from, message.epoch]);
        return origin.step({ type: 'vote', gid: message.gid, node: from, epoch: message.epoch, error: message.error });
      case 'progress':
        if (message.isBlocked === true) leases.claims.get(message.gid)?.replayWaits();
        return origin.step({ type: 'progress', gid: message.gid, now: this.#node.now });
      case 'not-active':
        return peers.onNotActive(message.gid, message.asOf);
      case 'ask':
        return inquiries.onAsk(from, message.gids);
      case 'contend':
        return origin.step({ type: 'contended', gid: message.loser, by: message.winner, table: message.table });
      case 'propose':
        return proposals.onProposal(from, message);
      case 'rejected':
        return origin.onRejected(message.term, message.command, message.reason);
      case 'suspect':
        return exclusions.onRequest(message);
      case 'proof':
      case 'revoke-proof':
        return proofs.onMessage(from, message);
      case 'proof-revoked':
        proofs.onMessage(from, message);
        return exclusions.onRevoked(from);
      case 'committed':
        return this.#onCommittedElsewhere(from, message.index);
      case 'want-committed':
        return this.#parts.decisions.onReportWanted(from, message.index);
      case 'want-lease':
      case 'stand-in':
      case 'stand-in-ready':
      case 'long-transactions':
      case 'migrations':
      case 'claims':
      case 'rulings':
        return leases.onMessage(from, message);
      case 'memories':
      case 'memory':
        return voting.onMessage(from, message);
      case 'settings':
        return this.#parts.agreement.onReport(from, message.values);
      case 'let-in':
        return proposals.grantVotingRight(from, message.memory);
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
      case 'want-logins':
      case 'logins':
      case 'schema-statement':
      case 'schema-end':
      case 'offer':
      case 'offer-end':
      case 'offer-ended':
      case 'turns':
      case 'want-block':
      case 'block-answer':
      case 'want-digests':
      case 'digests':
      case 'cancel':
      case 'cancel-answer':
      case 'want-activity':
      case 'activity':
      case 'secrets':
      case 'report':
        throw new Error(`"${message.t}" is not for the node core`);
    }
  }

  #onCommittedElsewhere(node: NodeId, index: LogIndex): void {
    const { recovery, origin, finisher } = this.#parts;
    this.#parts.visibility.onCommitted(node, index);
    finisher.onCommittedElsewhere(node, index);
    if (!recovery.areMembersOutdated) origin.step({ type: 'committed', node, index });
  }

  #onLinkUp(peer: NodeId): void {
    const { origin, inquiries, voting } = this.#parts;
    voting.askOne(peer);
    this.#parts.agreement.onLinkUp(peer);
    origin.onLinkUp(peer);
    inquiries.askOne(peer);
  }

  #onLeadership(event: Extract<NodeEvent, { type: 'leadership' }>): void {
    const { membership, origin, finisher, proposals, locks } = this.#parts;
    const hadLeader = membership.hasLeader;
    proposals.onLeadership(event);
    this.#parts.proofs.onLeaderChanged();
    membership.onLeaderChanged(hadLeader);
    origin.step({ type: 'leader', leader: proposals.leader });
    locks.leaderChanged();
    finisher.leaderChanged();
  }

  #onTick(now: number, wall: number): void {
    const { membership, origin, inquiries, finisher, proposals, voting, locks, leases, mainWriter } = this.#parts;
    this.#node.onTick(now, wall);
    origin.step({ type: 'tick', now });
    membership.confirmToOwnLeader();
    proposals.tick(now);
    this.#parts.agreement.tick();
    this.#parts.proofs.tick();
    this.#parts.exclusions.tick();
    this.#parts.health.tick();
    locks.tick(now);
    mainWriter.tick();
    this.#parts.reads.tick();
    leases.tick(mainWriter.current);
    finisher.tick(now);
    membership.tick();
    this.#parts.following?.tick();
    if (now - this.#lastAsk < this.#node.settings.resendAfter) return;
    this.#lastAsk = now;
    inquiries.ask();
    voting.ask(proposals.leader?.node);
  }
}
