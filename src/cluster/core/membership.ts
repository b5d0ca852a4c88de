import { IS_FOLLOWER, NO_LEADER } from '../../commit/core/reports.ts';
import type { LogCommand } from '../../commit/core/types.ts';
import type { Epoch, Gid, LogIndex } from '../../runtime/ids.ts';
import { Admission } from './admission.ts';
import { KEPT_OUT, POSTGRES_DOWN, PROXY_STOPPING } from './exclusion-causes.ts';
import type { Exclusions } from './exclusions.ts';
import { reasonOf, type Impairment } from './health/report.ts';
import type { LockAgent } from './lock-agent.ts';
import type { NodeContext } from './node-context.ts';
import type { OwnProof } from './proof/own-proof.ts';
import type { Proposals } from './proposals.ts';
import type { NodeState } from './types.ts';
import type { VotingAgent } from './voting-agent.ts';

const CATCHING_UP = 'it is catching up with the cluster';
const TOO_SLOW = `${CATCHING_UP}, but does not commit as fast as the other nodes write`;
const NEEDS_COPY = 'the other nodes no longer have the history that it lacks: it needs a copy of their data';
const UNPROVEN = 'the leader does not confirm its membership';

interface Parts {
  readonly proposals: Pick<Proposals, 'leader' | 'duties' | 'requestAdmission'>;
  readonly exclusions: Pick<Exclusions, 'request'>;
  readonly proof: Pick<OwnProof, 'isOverdue' | 'validUntil'>;
  readonly voting: Pick<VotingAgent, 'problem'>;
  readonly locks: Pick<LockAgent, 'left'>;
  readonly lostClientPrepared: () => Gid[];
  readonly hasCurrentLog: () => boolean;
  readonly impairments: () => readonly Impairment[];
  /** The reason why this node must stay out although its server answers. */
  readonly obstacle?: () => string | undefined;
}

/**
 * This node's state in the cluster, whether it accepts writes, and its requests for admission and exclusion.
 *
 *     recovering ──▶ catching-up ──▶ joining ──▶ member
 *
 * Every state may return to `recovering` (recovery.ts). `fenced` is final, and overrides the other states.
 */
export class Membership {
  readonly #node: NodeContext;
  readonly #parts: Parts;
  readonly #admission: Admission;
  #state: Exclude<NodeState, 'fenced'> = 'recovering';
  #epoch = 0 as Epoch;
  #fenced: string | undefined;
  /** The reason, if any, why this node cannot accept its own clients' writes, although it replays and votes. */
  #unready: string | undefined;
  #hasPostgres = false;
  #isHistoryLost = false;
  #isLeaving = false;
  #isKeptOut = false;
  /** The obstacle at the last tick. Every write asks for it. */
  #obstacle: string | undefined;
  #leaderLostAt = -Infinity;
  /** Whether this member was without a leader for so long that the log may have its exclusion. */
  #mayBeExcluded = false;

  constructor(node: NodeContext, parts: Parts) {
    this.#node = node;
    this.#parts = parts;
    this.#admission = new Admission(node.settings);
  }

  get state(): NodeState {
    return this.#fenced === undefined ? this.#state : 'fenced';
  }

  get fencedBecause(): string | undefined {
    return this.#fenced;
  }

  get isRecovering(): boolean {
    return this.#state === 'recovering';
  }

  /**
   * Whether this node replays peers' transactions. This includes the state `joining`, because a peer may read this
   * node's ADMIT entry, and start sending transactions, before this node has read it.
   */
  get acceptsAnnouncements(): boolean {
    return this.#state === 'member' || this.#state === 'joining';
  }

  /** Whether the proxy is being stopped. The node does not rejoin until the proxy restarts. */
  get isLeaving(): boolean {
    return this.#isLeaving;
  }

  get isKeptOut(): boolean {
    return this.#isKeptOut;
  }

  /** Whether this node is a member that intends to remain one, or is on its way to an admission. */
  get isAvailable(): boolean {
    return this.#reasonToLeave === undefined;
  }

  get #reasonToLeave(): string | undefined {
    if (this.#fenced !== undefined) return this.#fenced;
    if (this.#isLeaving) return PROXY_STOPPING;
    if (this.#state === 'recovering') return POSTGRES_DOWN;
    if (this.#isHistoryLost) return 'the other nodes no longer have the history that it lacks';
    return this.#isKeptOut ? KEPT_OUT : this.#obstacle;
  }

  /** The reason, if any, why a follower's data is of no use, however recent it is. */
  get whyNotFollowing(): string | undefined {
    if (this.#fenced !== undefined) return `fenced: ${this.#fenced}`;
    if (this.#state === 'recovering') return this.#hasPostgres ? CATCHING_UP : POSTGRES_DOWN;
    return this.#isHistoryLost ? NEEDS_COPY : this.#obstacle;
  }

  /** The impairment for which the leader would ignore this node's request for admission. */
  get #impairment(): Impairment | undefined {
    return this.#parts.impairments().find(({ node, isBarred }) => isBarred && node === this.#node.settings.self);
  }

  /**
   * The epoch under which this proxy process was admitted, or 0. If the connection to PostgreSQL is lost, the epoch
   * remains set until the node is excluded.
   */
  get epoch(): Epoch {
    return this.#epoch;
  }

  /** The epoch while the state is `member`, and 0 otherwise. */
  get activeEpoch(): Epoch {
    return this.state === 'member' ? this.#epoch : (0 as Epoch);
  }

  get hasLeader(): boolean {
    return this.#parts.proposals.leader !== undefined;
  }

  /**
   * Whether the leader was lost so recently that an election is worth waiting for. A longer time without a leader means
   * that this node is partitioned, or that no majority is running.
   */
  get awaitsLeader(): boolean {
    return !this.hasLeader && this.#node.now - this.#leaderLostAt < this.#node.settings.heartbeatTimeout;
  }

  /** Whether this node has learned its true state since it gave up waiting for a leader. */
  get #isConfirmed(): boolean {
    const gaveUpAt = this.#leaderLostAt + this.#node.settings.heartbeatTimeout;
    return this.#parts.hasCurrentLog() && (this.#state !== 'member' || this.#parts.proof.validUntil > gaveUpAt);
  }

  /** The reason why this node refuses writes. Undefined if it accepts them, even if they must wait for an election. */
  get refusal(): string | undefined {
    if (this.#fenced !== undefined) return `fenced: ${this.#fenced}`;
    if (this.#node.settings.follower !== undefined) return IS_FOLLOWER;
    if (this.#isLeaving) return PROXY_STOPPING;
    if (!this.hasLeader && !this.awaitsLeader) return NO_LEADER;
    if (this.#mayBeExcluded && !this.#isConfirmed) return CATCHING_UP;
    if (this.#parts.proof.isOverdue) return UNPROVEN;
    if (this.#obstacle !== undefined) return this.#obstacle;
    // A new member accepts writes only once it has committed all log entries that precede its ADMIT, whose index is
    // `#epoch`. The transactions of those entries hold no locks on the local server yet, so a new transaction could
    // overwrite their changes.
    if (this.#state === 'member' && this.#node.log.queue.committed >= this.#epoch) return this.#unready;
    if (this.#isKeptOut) return KEPT_OUT;
    const impairment = this.#impairment;
    if (impairment !== undefined) return reasonOf(impairment);
    const pause = this.#admission.backoff(this.#node.now);
    if (pause > 0)
      return `its votes were repeatedly late: it will ask for admission again in ${Math.ceil(pause / 1000)} s`;
    if (this.#state === 'recovering' && !this.#hasPostgres) return POSTGRES_DOWN;
    if (this.#isHistoryLost) return NEEDS_COPY;
    return this.#admission.isTooSlow ? TOO_SLOW : CATCHING_UP;
  }

  /**
   * Whether a leaving node can stop waiting for its exclusion. Either the log has excluded it, or an exclusion is
   * impossible because too few members would remain.
   */
  get hasLeft(): boolean {
    const { members } = this.#node.log.state;
    if (this.#state === 'joining') return false; // The request for admission may still succeed.
    return !members.has(this.#node.settings.self) || members.size <= this.#node.settings.minimumMembers;
  }

  setReadiness(problem: string | undefined): void {
    this.#unready = problem;
  }

  setPostgres(isUp: boolean): void {
    this.#hasPostgres = isUp;
  }

  setKeptOut(isKeptOut: boolean): void {
    this.#isKeptOut = isKeptOut;
  }

  setHistoryLost(isLost: boolean): void {
    this.#isHistoryLost = isLost;
  }

  onLeaderChanged(hadLeader: boolean): void {
    if (hadLeader && !this.hasLeader) this.#leaderLostAt = this.#node.now;
    this.#admission.leaderChanged();
  }

  onCommitted(): void {
    if (this.#state === 'catching-up' || this.#state === 'joining') this.#measureLag();
  }

  onFetched(): void {
    this.#admission.fetched(this.#node.instant);
  }

  #measureLag(): void {
    const { instant, log } = this.#node;
    this.#admission.progressed(instant, log.queue.committed, log.state.index);
  }

  /**
   * If this node is the leader, records that it is still a member. The leader learns that about other nodes from their
   * heartbeats, but sends itself none.
   */
  confirmToOwnLeader(): void {
    if (this.#state === 'member') this.#parts.proposals.duties?.onOwnTick(this.#epoch, this.#node.now);
  }

  // ---- transitions

  beginRecovery(): void {
    this.#state = 'recovering';
  }

  endRecovery(): void {
    this.#state = 'catching-up';
    this.#admission.beginCatchUp();
  }

  /**
   * Handles an ADMIT or EXCLUDE entry for this node. Returns true if the entry ends the current epoch. An EXCLUDE does
   * that, and so does an ADMIT that arrives while the node already has an epoch.
   */
  onOwnEntry(index: LogIndex, command: LogCommand): boolean {
    // Ignore an ADMIT that was requested before this proxy started, or before a reclone. An ADMIT predates a reclone if
    // the log still expects this node to have client-prepared transactions that the reclone removed.
    const isOld = index <= this.#node.log.startedAt || this.#parts.lostClientPrepared().length > 0;
    if (command.type === 'admit' && this.#state === 'joining' && !isOld) {
      this.#state = 'member';
      this.#epoch = index as number as Epoch;
      this.#admission.admitted(this.#node.now);
      return false;
    }
    if (this.#epoch === 0) return false;
    if (command.type === 'exclude') this.#admission.excluded(this.#node.now, command.slow === true);
    return true;
  }

  endEpoch(): void {
    this.#epoch = 0 as Epoch;
    this.#parts.locks.left('it is no longer a member of the cluster');
  }

  leave(): void {
    this.#isLeaving = true;
    this.#askForExclusion();
  }

  /** Takes this node out of the cluster after an invariant violation, until an operator or a reclone repairs it. */
  fence(reason: string): void {
    if (this.#fenced !== undefined) return;
    this.#fenced = reason;
    this.#parts.locks.left('it no longer takes part in the cluster');
    this.#node.emit({ type: 'fenced', reason });
  }

  // ---- requests to the leader

  tick(): void {
    this.#obstacle = this.#parts.obstacle?.();
    if (!this.hasLeader && !this.awaitsLeader) this.#mayBeExcluded = this.#state === 'member';
    else if (this.#isConfirmed) this.#mayBeExcluded = false;
    this.#askForExclusion();
    if (this.#node.settings.follower === undefined) this.#askForAdmission();
  }

  /** Requests this node's exclusion if it is not available. The other members would otherwise wait for its votes. */
  #askForExclusion(): void {
    const { self } = this.#node.settings;
    // A leaving node takes its epoch from the log: if it ignored its last ADMIT as stale, `#epoch` is not set.
    const epoch = this.#isLeaving ? this.#node.log.state.members.get(self) : this.#epoch;
    if (epoch === undefined || epoch === 0) return;
    const reason = this.#reasonToLeave;
    if (reason !== undefined) this.#parts.exclusions.request({ node: self, epoch, reason });
  }

  #askForAdmission(): void {
    const { proposals, voting, lostClientPrepared } = this.#parts;
    if (!this.hasLeader || this.#fenced !== undefined || this.#isHistoryLost || this.#isLeaving) return;
    if (this.#state !== 'catching-up' && this.#state !== 'joining') return;
    if (this.#isKeptOut || this.#impairment !== undefined) return;
    if (this.#obstacle !== undefined) return;
    // A node that has lost its log receives its old ADMIT entries again, and could mistake one for the answer to a new
    // request. So it asks for admission only after regaining its voting right. The VOTER entry that restores the right
    // comes after all of the old ADMIT entries.
    if (voting.problem !== undefined) return;
    this.#measureLag();
    if (!this.#admission.tryRequest(this.#node.now, this.#node.log.queue.length)) return;
    this.#state = 'joining';
    const { self } = this.#node.settings;
    const lost = lostClientPrepared();
    const command: LogCommand = {
      type: 'admit',
      node: self,
      previous: this.#node.log.state.lastEpoch(self),
      time: this.#node.wall,
      ...(lost.length > 0 && { lost }),
    };
    proposals.requestAdmission(command, !this.#admission.hasReadyDonor(this.#node.now));
  }
}
