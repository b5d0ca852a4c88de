import { performance } from 'node:perf_hooks';
import { parseGid } from '../commit/gid.ts';
import { decodeCommand, decodeSnapshot, encodeCommand } from '../commit/log-codec.ts';
import { PROTOCOL_VERSION } from '../commit/core/protocol-version.ts';
import type { ErrorReport, LogCommand } from '../commit/core/types.ts';
import type { Message } from '../consensus/core/messages.ts';
import type { Founders, VoterState } from '../consensus/core/voting-right.ts';
import type { Entry, Snapshot } from '../consensus/core/entries.ts';
import type { Leadership } from '../consensus/core/types.ts';
import { HybridClock } from '../runtime/hybrid-clock.ts';
import { faultPoint } from '../runtime/fault-points.ts';
import type { Gid, LogIndex, NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { HeartbeatPace } from './heartbeat-pace.ts';
import { HeartbeatTimes } from './heartbeat-times.ts';
import type { ClientCommits } from './clients/client-commits.ts';
import { Conditions } from './conditions.ts';
import type { CheckedEvent, CheckedResource } from './core/health/checks.ts';
import type { Need, TestedEvent } from './core/health/shortages.ts';
import { NodeCore } from './core/node-core.ts';
import type { NodeList } from './core/node-list.ts';
import type { ConfirmLeadership } from './core/proof/messages.ts';
import type { NodeEffect, NodeEvent, NodeSettings, ReadIndexRequest } from './core/types.ts';
import {
  SECURITY_LEVEL,
  type Heartbeat,
  type ComparisonMessage,
  type HandoverMessage,
  type TurnMessage,
  type ActivityMessage,
  type BulkMessage,
  type CancelMessage,
  type LoginsMessage,
  type NodeReport,
  type PeerMessage,
} from './messages.ts';
import type { Donor } from './donor.ts';
import { withNodeNames, withoutHiddenData } from './error-reports.ts';
import { roleIn, type LocalData } from './local-data.ts';
import type { Outcomes } from './clients/outcomes.ts';
import type { LocalNode, PeerSender } from './ports.ts';

/** The interface through which ClusterNode uses Raft. */
export interface DecisionLog {
  /** Appends an entry and returns its index. Returns undefined unless this node is the leader of `term`. */
  propose(payload: Uint8Array, term: number): LogIndex | undefined;
  receive(from: NodeId, message: Message): void;
  /** The last log index that this node has on disk and knows to be decided. */
  readonly decided: LogIndex;
  /** Lets this node vote in elections from now on. */
  grantVotingRight(): void;
  transferLeadership(to: NodeId): void;
  /** Resolves when a majority has confirmed this node as the leader, and otherwise rejects. */
  readIndex(): Promise<LogIndex>;
}

export interface ClusterNodeOptions {
  readonly settings: NodeSettings;
  /** The last log index on this node's disk at startup. */
  readonly lastIndex: LogIndex;
  readonly heartbeatInterval: number;
  /** Durably records that this node has its voting right. */
  readonly persistVotingRight: (founders: Founders | null) => Promise<void>;
  /** A function, because the list depends on this node. Without it, every node may vote and become a member. */
  readonly nodeList?: () => Pick<NodeList, 'report' | 'mayGrantVotingRight' | 'mayAdmit'>;
  readonly log: Logger;
  readonly observer: ClusterObserver;
  readonly raft: DecisionLog;
  readonly links: PeerSender;
  readonly outcomes: Outcomes;
  readonly donor: Donor;
  /** A witness omits `data` and `commits`. It is never a member, so it has no transactions to replay or commit. */
  readonly data?: LocalData;
  readonly commits?: ClientCommits;
  readonly check?: ((resource: CheckedResource) => Promise<CheckedEvent>) | undefined;
  readonly test?: ((need: Need) => Promise<TestedEvent>) | undefined;
  /** Called after NodeCore has handled events, and before anything acts on its new state. */
  readonly onStepped?: (() => void) | undefined;
  readonly onTurns?: ((from: NodeId, message: TurnMessage) => void) | undefined;
  readonly onHandover?: ((from: NodeId, message: HandoverMessage) => void) | undefined;
  readonly onComparison?: ((from: NodeId, message: ComparisonMessage) => void) | undefined;
  readonly onLogins?: ((from: NodeId, message: LoginsMessage) => void) | undefined;
  readonly onCancel?: ((from: NodeId, message: CancelMessage) => void) | undefined;
  readonly onActivity?: ((from: NodeId, message: ActivityMessage) => void) | undefined;
  readonly onReport?: ((from: NodeId, report: NodeReport) => void) | undefined;
}

/** Hooks for metrics. */
interface ClusterObserver {
  /** The log has admitted or excluded a node. */
  membership(command: Extract<LogCommand, { type: 'admit' | 'exclude' }>): void;
  /** Unlike `membership`, this is not called for the entries that a restart reads again. */
  excluded?(node: NodeId, reason: string): void;
  leader(node: NodeId | null): void;
}

/**
 * Connects the NodeCore state machine, which makes all decisions, to real I/O. Input from sockets, PostgreSQL and Raft
 * becomes events for NodeCore. This class then performs the _effects_, the actions that NodeCore returns.
 */
export class ClusterNode implements LocalNode {
  readonly core: NodeCore;
  readonly clock: HybridClock;
  /** Lets callers wait for a state of NodeCore. The conditions are checked after it has handled events. */
  readonly conditions = new Conditions();
  readonly heartbeatTimes = new HeartbeatTimes();
  /** Whether this node waits for the other voters to confirm its `data_dir`. */
  isUnconfirmedCopy = false;
  readonly #options: ClusterNodeOptions;
  readonly #lastHeartbeats = new Map<NodeId, Heartbeat>();
  readonly #heartbeatPace: HeartbeatPace;
  readonly #events: NodeEvent[] = [];
  #stepping = false;
  #postgresUp = false;
  #hasStartedVoting = false;
  #ticker: NodeJS.Timeout | undefined;
  #transferTimer: NodeJS.Timeout | undefined;
  /** The timer that NodeCore has requested, which sends it a `wake` event. */
  #wakeTimer: NodeJS.Timeout | undefined;

  constructor(options: ClusterNodeOptions) {
    this.#options = options;
    this.core = new NodeCore(options.settings, undefined, options.lastIndex);
    this.#heartbeatPace = new HeartbeatPace(options.heartbeatInterval, options.settings.heartbeatTimeout);
    this.clock = new HybridClock(
      () => Date.now(),
      () => performance.now(),
    );
  }

  start(): void {
    this.#tick();
    this.#ticker = setTimeout(() => this.start(), this.#heartbeatPace.next());
  }

  stop(): void {
    clearTimeout(this.#transferTimer);
    clearTimeout(this.#wakeTimer);
    clearTimeout(this.#ticker);
    this.#ticker = undefined;
  }

  /**
   * Restores the normal tick rate, `heartbeat.interval`, if the node has slowed down because it was idle. Called for
   * every event that is not periodic, because the event may leave work for the next tick.
   */
  #wake(): void {
    const wasIdle = this.#heartbeatPace.isIdle;
    this.#heartbeatPace.wake();
    if (!wasIdle || this.#ticker === undefined) return;
    clearTimeout(this.#ticker);
    this.#ticker = setTimeout(() => this.start(), this.#heartbeatPace.interval);
  }

  /**
   * Called after a Raft message. If this node is idle and its heartbeat is due soon, sends the heartbeat now, along
   * with Raft's traffic. That saves a separate timer wakeup and socket write.
   */
  #piggybackHeartbeat(): void {
    if (this.#ticker === undefined || !this.#heartbeatPace.isNearlyDue(performance.now())) return;
    clearTimeout(this.#ticker);
    this.start();
  }

  #tick(): void {
    const now = performance.now();
    // The timeout can be the cluster's, for which this node's own interval is too long.
    const timeout = this.#options.settings.file?.shorterTimeout;
    if (timeout !== undefined)
      this.#heartbeatPace.retime(Math.min(this.#options.heartbeatInterval, timeout / 3), timeout);
    this.#sendHeartbeatIfDue(now);
    this.step({ type: 'tick', now, wall: Date.now() });
    if (this.core.health.isChecking) {
      this.#heartbeatPace.wake();
      this.#heartbeatPace.forceNext();
    }
    this.#options.commits?.tick(now);
  }

  #sendHeartbeatIfDue(now: number): void {
    const { core } = this;
    const { raft, links, data } = this.#options;
    const state = {
      committed: core.committed,
      epoch: core.epoch,
      postgres: this.#postgresUp,
      bypassed: data?.bypassed ?? false,
      copyMark: data?.copyMark,
      needed: data?.needed,
      lineage: data?.lineage,
      votes: this.hasVotingRight,
      isCopy: this.isUnconfirmedCopy,
      decided: raft.decided,
      version: PROTOCOL_VERSION,
      security: SECURITY_LEVEL,
      ...this.#options.nodeList?.().report,
      ...(core.following && {
        isFollower: true,
        isReadable: core.following.problemAt(now) === undefined,
        lagMs: core.following.lagAt(now),
      }),
    };
    const proof = core.proof.request(now);
    if (proof.isUrgent) this.#heartbeatPace.forceNext();
    if (this.#heartbeatPace.isDue(state, now))
      links.broadcast({
        t: 'beat',
        clock: this.clock.next(),
        wall: Date.now(),
        health: core.health.report(now),
        proof,
        ...state,
      });
  }

  /**
   * Called when the link to a peer is established. The peer lacks this node's state, so the next tick sends a
   * heartbeat.
   */
  onLinkUp(peer: NodeId): void {
    this.#heartbeatPace.forceNext();
    this.step({ type: 'link-up', peer });
  }

  /**
   * Passes an event to NodeCore, and performs the actions that it returns. If an action raises another event
   * synchronously, that event is queued until the current one is finished.
   */
  step(event: NodeEvent): void {
    if (!isPeriodic(event)) this.#wake();
    if (event.type === 'decoded') this.#options.commits?.tables.record(event.gid, event.data);
    this.#events.push(event);
    if (this.#stepping) return;
    this.#stepping = true;
    try {
      let next: NodeEvent | undefined;
      while ((next = this.#events.shift()) !== undefined) {
        const now = performance.now();
        if (this.#ticker !== undefined && this.#heartbeatPace.isOverdue(now)) this.#sendHeartbeatIfDue(now);
        let isRefused = false;
        for (const effect of this.core.step(next, now, performance.nodeTiming.idleTime)) {
          if (effect.type !== 'append') this.#perform(effect);
          else if (!isRefused) isRefused = !this.#append(effect);
        }
      }
    } finally {
      this.#stepping = false;
    }
    this.#options.onStepped?.();
    this.#options.commits?.progressed();
    this.conditions.check();
  }

  /**
   * Appends an entry to the decision log. Returns false if Raft refuses it. The caller must then skip any further
   * entries that NodeCore returned for the same event.
   */
  #append({ command, term, index }: Extract<NodeEffect, { type: 'append' }>): boolean {
    this.#onProposed(command);
    const at = this.#options.raft.propose(encodeCommand(command), term);
    faultPoint('leader.entry.appended');
    if (at === undefined) this.#events.unshift({ type: 'append-refused', index });
    else if (at !== index) throw new Error(`log entry has index ${at}, expected ${index}`);
    return at !== undefined;
  }

  #perform(effect: Exclude<NodeEffect, { type: 'append' }>): void {
    const { links, commits, data, log } = this.#options;
    switch (effect.type) {
      case 'send':
        if (effect.message.t === 'propose') this.#onProposed(effect.message.command);
        links.send(effect.to, effect.message);
        this.#onSent(effect.message);
        return;
      case 'answer':
      case 'finished':
      case 'confirm-held':
      case 'lock-answer':
      case 'locks-lost':
      case 'confirm-locks':
        return commits?.perform(effect);
      case 'claim-notice':
      case 'claim-expired':
      case 'lease-granted':
      case 'lease-revoked':
      case 'lease-contested':
      case 'lease-deadlock':
      case 'list-locks':
      case 'hold-locks':
      case 'drop-locks':
        return commits?.lease.perform(effect);
      case 'wake':
        clearTimeout(this.#wakeTimer);
        if (effect.after !== undefined) this.#wakeTimer = setTimeout(() => this.step({ type: 'wake' }), effect.after);
        return;
      case 'check':
        return void this.#stepWith(this.#options.check?.(effect.resource));
      case 'test':
        return void this.#stepWith(this.#options.test?.(effect.need));
      case 'confirm-leadership':
        return this.#confirmLeadership(effect);
      case 'read-index':
        return this.#askForReadIndex(effect);
      case 'hand-over':
        return this.#transferLeadership(effect.to, effect.isMainWriter === true);
      case 'members-changed': {
        if (this.core.logState.index <= this.#options.lastIndex) return;
        const members = [...this.core.logState.members].map(([node, epoch]) => ({ node, epoch }));
        log.info({ index: this.core.logState.index, members, state: this.core.state }, 'membership changed');
        return;
      }
      case 'counts':
        void this.#acquireVotingRight(effect.founders);
        return;
      case 'fenced':
        log.fatal(`this node no longer takes part in the cluster: ${effect.reason}`);
        return;
      default:
        return data?.perform(effect);
    }
  }

  async #stepWith(event: Promise<NodeEvent> | undefined): Promise<void> {
    const result = await event;
    if (result !== undefined && this.#ticker !== undefined) this.step(result);
  }

  #confirmLeadership({ term, requests }: ConfirmLeadership): void {
    this.#options.raft.readIndex().then(
      () => {
        if (this.#ticker !== undefined) this.step({ type: 'leadership-confirmed', term, requests });
      },
      (error: unknown) => this.#options.log.debug({ err: error }, 'could not confirm the leadership of this node'),
    );
  }

  #askForReadIndex(request: ReadIndexRequest): void {
    this.#options.outcomes.readIndex().then(
      (index) => {
        if (this.#ticker !== undefined) this.step({ ...request, index });
      },
      (error: unknown) => this.#options.log.debug({ err: error }, 'could not measure the lag of this follower'),
    );
  }

  // ---- elections

  /**
   * Called when the log is confirmed to be this node's own. The node takes part in elections once it has its voting
   * right.
   */
  startVoting(voterState: VoterState): void {
    this.step({ type: 'voting', memory: voterState });
    this.#hasStartedVoting = this.core.following === undefined;
    const { votingRightProblem: withoutVotingRight } = this.core;
    if (withoutVotingRight !== undefined)
      this.#options.log.info(`this node's vote does not count yet: ${withoutVotingRight}`);
  }

  async #acquireVotingRight(founders: Founders | null): Promise<void> {
    try {
      await this.#options.persistVotingRight(founders);
    } catch (error) {
      this.#options.log.fatal({ err: error }, "could not record this node's voting right, so it does not vote");
      return;
    }
    this.#options.log.info(
      founders === null ? 'admitted: the vote of this node counts' : 'the vote of this node counts',
    );
    this.#options.raft.grantVotingRight();
  }

  /** An unconfirmed log must not claim the right, or the peers would refuse the node's real log from then on. */
  get hasVotingRight(): boolean {
    return this.#hasStartedVoting && this.core.votingRightProblem === undefined;
  }

  /** The peers whose heartbeats report that they have no voting right. */
  get withoutVotingRight(): readonly NodeId[] {
    return this.#votersWhose(({ votes }) => !votes);
  }

  /** The nodes, including this one, that do not vote until their `data_dir` is confirmed. */
  get unconfirmedCopies(): readonly NodeId[] {
    const peers = this.#votersWhose(({ isCopy }) => isCopy === true);
    return this.isUnconfirmedCopy ? [this.#options.settings.self, ...peers] : peers;
  }

  #votersWhose(heartbeat: (beat: Heartbeat) => boolean): NodeId[] {
    const { followers = [] } = this.#options.settings;
    return [...this.#lastHeartbeats]
      .filter(([id, beat]) => !followers.includes(id) && heartbeat(beat))
      .map(([id]) => id);
  }

  /** While there is no leader, describes any missing voting right that may be the cause. */
  get votingRightProblem(): string | undefined {
    if (this.core.hasLeader) return undefined;
    const own = this.core.votingRightProblem;
    if (own !== undefined) return own;
    const copy = this.unconfirmedCopies.at(0);
    if (copy !== undefined)
      return (
        `the other voters must confirm data_dir of node ${copy}: start them all, or see ` +
        'docs/how-to/lost-majority.md if one is lost'
      );
    const others = this.withoutVotingRight;
    if (others.length === 0) return undefined;
    if (others.length > 1)
      return `nodes ${others.join(', ')} have new decision logs and cannot vote until they are admitted`;
    return `node ${others[0]} has a new decision log and cannot vote until a majority of the others admits it`;
  }

  // ---- events from links, Raft and PostgreSQL

  onMessage(from: NodeId, message: PeerMessage): void {
    const { raft, donor, outcomes, data } = this.#options;
    switch (message.t) {
      case 'raft':
        raft.receive(from, copyEntries(message.m as Message));
        return this.#piggybackHeartbeat();
      case 'fetch':
      case 'history':
      case 'clone':
        void donor.serve(from, message);
        return;
      case 'read-index':
      case 'read-index-is':
      case 'outcome':
      case 'outcome-is':
        void outcomes.onMessage(from, message);
        return;
      case 'want-table-users':
      case 'table-users':
        return void this.#options.commits?.lease.waits.users.onMessage(from, message);
      case 'schema-statement':
      case 'schema-end':
        return this.#options.commits?.lease.schemaWaits.onMessage(message);
      case 'offer':
      case 'offer-end':
      case 'offer-ended':
        return data?.onOffer(from, message);
      case 'turns':
        return this.#options.onTurns?.(from, message);
      case 'want-block':
      case 'block-answer':
        return this.#options.onHandover?.(from, message);
      case 'want-digests':
      case 'digests':
        return this.#options.onComparison?.(from, message);
      case 'want-logins':
      case 'logins':
        return this.#options.onLogins?.(from, message);
      case 'cancel':
      case 'cancel-answer':
        return this.#options.onCancel?.(from, message);
      case 'want-activity':
      case 'activity':
        return this.#options.onActivity?.(from, message);
      case 'report':
        return this.#options.onReport?.(from, message);
      case 'beat':
        this.clock.receive(message.clock);
        this.#lastHeartbeats.set(from, message);
        this.heartbeatTimes.record(from, performance.now(), message.wall - Date.now());
        break;
      case 'let-in':
        if (this.#options.nodeList?.().mayGrantVotingRight(from) === false) return;
        break;
      case 'vote':
        faultPoint('coordinator.vote.received');
        this.#options.commits?.voted(message.gid, from, message.error === undefined);
        if (message.error === undefined) break;
        message = { ...message, error: this.#refused(from, message.gid, message.error) };
        break;
      case 'progress':
        if (message.isBlocked === true) this.#options.commits?.blocked(message.gid);
        break;
      case 'propose':
        faultPoint('leader.proposal.received');
        if (message.command.type === 'admit' && this.#options.nodeList?.().mayAdmit(from) === false) return;
        break;
      case 'announce': {
        faultPoint('participant.announce.received');
        const parts = parseGid(message.gid);
        if (parts === undefined) return;
        this.clock.receive(parts.clock);
        data?.keepSource(from, message);
        this.#options.commits?.tables.record(message.gid, message.data);
        this.step({ type: 'message', from, message });
        data?.dropUnused(message.gid);
        return;
      }
      default:
    }
    this.step({ type: 'message', from, message });
  }

  /** Logs a peer's error unless it is a conflict, and returns the part of it that a client may see. */
  #refused(peer: NodeId, gid: Gid, error: ErrorReport): ErrorReport {
    if (error.sqlstate !== '40001')
      this.#options.log.info({ peer, gid, error }, 'a peer could not replay a transaction');
    return withNodeNames(withoutHiddenData(error), peer, this.#options.settings.self);
  }

  /** True if the peer's last heartbeat came from an older proxy, with security gaps that this one has closed. */
  isInsecure(node: NodeId): boolean {
    const beat = this.#lastHeartbeats.get(node);
    return beat !== undefined && beat.security < SECURITY_LEVEL;
  }

  lastHeartbeatOf(node: NodeId): Heartbeat | undefined {
    return this.#lastHeartbeats.get(node);
  }

  /** Called when a node has been removed from the cluster permanently. */
  forget(node: NodeId): void {
    this.#lastHeartbeats.delete(node);
  }

  onLinkDown(peer: NodeId): void {
    this.#options.data?.onLinkDown(peer);
  }

  onBulk(from: NodeId, message: BulkMessage): void {
    this.#options.data?.onBulk(from, message);
  }

  onEntries(entries: readonly Entry[]): void {
    for (const entry of entries) {
      const command = decodeCommand(entry.payload);
      if (command?.type === 'commit') this.#onDecision(command);
      this.step({ type: 'entry', entry: { index: entry.index, command } });
      if (command?.type === 'unlock' && command.node !== this.#options.settings.self)
        this.#options.commits?.advisoryLocks?.onReleasedElsewhere();
      if (command?.type === 'admit' || command?.type === 'exclude') this.#options.observer.membership(command);
      // A restart reads old entries again, so log only new ones.
      if (entry.index <= this.#options.lastIndex) continue;
      if (command?.type === 'voters') this.#options.log.info({ voters: command.voters }, 'the voters have changed');
      if (command?.type !== 'exclude') continue;
      this.#options.observer.excluded?.(command.node, command.reason);
      this.#options.log.warn({ index: entry.index }, `node ${command.node} was excluded: ${command.reason}`);
    }
    this.#options.outcomes.onApplied();
  }

  onInstall(snapshot: Snapshot): void {
    this.step({ type: 'install', snapshot: decodeSnapshot(snapshot.state) });
    this.#options.outcomes.onApplied();
  }

  #transferLeadership(to: NodeId, isMainWriter: boolean): void {
    const { log, raft, settings } = this.#options;
    if (isMainWriter) log.info(`node ${to} has most commits: asking it to become the leader`);
    else log.warn(`this node is slow, lacks links or is in maintenance: asking node ${to} to become the leader`);
    clearTimeout(this.#transferTimer);
    this.#transferTimer = setTimeout(() => log.warn(`node ${to} has not become the leader`), settings.heartbeatTimeout);
    raft.transferLeadership(to);
  }

  onLeadership({ leader, term, ready }: Leadership): void {
    if (leader !== null && leader !== this.#options.settings.self) clearTimeout(this.#transferTimer);
    this.step({ type: 'leadership', leader, term, ready });
    this.#options.observer.leader(leader);
  }

  onPostgres(event: Extract<NodeEvent, { type: 'postgres-up' | 'postgres-down' }>): void {
    this.#postgresUp = event.type === 'postgres-up';
    this.step(event);
  }

  #onProposed(command: LogCommand | undefined): void {
    if (command?.type !== 'commit' && command?.type !== 'park') return;
    this.#options.commits?.mark(command, 'proposed');
    faultPoint('coordinator.proposal.before-send');
  }

  /**
   * Lets a test kill the proxy just after a message was sent. The fault point is deferred, because the link writes the
   * message only at the end of the event-loop iteration.
   */
  #onSent(message: PeerMessage): void {
    if (message.t === 'announce') setImmediate(faultPoint, 'coordinator.announce.sent');
    else if (message.t === 'propose') setImmediate(faultPoint, 'coordinator.proposal.sent');
    else if (message.t === 'vote') setImmediate(faultPoint, 'participant.vote.sent');
  }

  #onDecision({ gid, members }: Extract<LogCommand, { type: 'commit' }>): void {
    const { settings, commits } = this.#options;
    const role = roleIn(gid, settings.self);
    if (role === 'coordinator') commits?.decided(members?.length ?? 1);
    faultPoint('leader.entry.committed');
    faultPoint(`${role}.decision.received`);
  }
}

const PERIODIC: ReadonlySet<string> = new Set(['tick', 'checked', 'leadership-confirmed', 'beat', 'proof']);

const isPeriodic = (event: NodeEvent): boolean => PERIODIC.has(event.type === 'message' ? event.message.t : event.type);

/**
 * Copies the payloads of received log entries. They are views into the receive buffer, and would keep that whole buffer
 * in memory for as long as the log retains them.
 */
function copyEntries(message: Message): Message {
  if (message.type !== 'append' || message.entries.length === 0) return message;
  return {
    ...message,
    entries: message.entries.map((entry) => ({ ...entry, payload: Uint8Array.from(entry.payload) })),
  };
}
