import { NO_LEADER } from '../../commit/core/reports.ts';
import type { LogCommand } from '../../commit/core/types.ts';
import type { Epoch, Gid, LogIndex } from '../../runtime/ids.ts';
import { Admission } from './admission.ts';
import type { LockAgent } from './lock-agent.ts';
import type { NodeContext } from './node-context.ts';
import type { Proposals } from './proposals.ts';
import type { NodeState } from './types.ts';
import type { Voice } from './voice.ts';

interface Parts {
  readonly proposals: Pick<Proposals, 'leader' | 'duties' | 'suspect' | 'proposeToLeader'>;
  readonly voice: Pick<Voice, 'problem'>;
  readonly locks: Pick<LockAgent, 'left'>;
  readonly lostClientPrepared: () => Gid[];
}

/**
 * This node's state in the cluster, whether it accepts writes, and its requests for admission and exclusion.
 *
 *     recovering ──▶ catching-up ──▶ joining ──▶ member
 *
 * Every state may return to `recovering` (recovery.ts). `fenced` is final, and hides the others.
 */
export class Membership {
  readonly #node: NodeContext;
  readonly #parts: Parts;
  readonly #admission: Admission;
  #state: Exclude<NodeState, 'fenced'> = 'recovering';
  #epoch = 0 as Epoch;
  #fenced: string | undefined;
  /** Why this node cannot be an origin, although it replays and votes. */
  #unready: string | undefined;
  #isHistoryGone = false;
  #isLeaving = false;
  #leaderLostAt = -Infinity;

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

  /** A joining node replays too, because the others may have read its admission already. */
  get acceptsAnnouncements(): boolean {
    return this.#state === 'member' || this.#state === 'joining';
  }

  /** True once the proxy is being stopped. It does not come back in this run. */
  get isLeaving(): boolean {
    return this.#isLeaving;
  }

  /** The epoch under which this run was admitted, or 0. It outlasts a loss of PostgreSQL, until the exclusion. */
  get epoch(): Epoch {
    return this.#epoch;
  }

  /** The same, but 0 unless the state is `member`. */
  get activeEpoch(): Epoch {
    return this.state === 'member' ? this.#epoch : (0 as Epoch);
  }

  get hasLeader(): boolean {
    return this.#parts.proposals.leader !== undefined;
  }

  /**
   * Whether the last leader was lost so lately that the next one is to be awaited; else this node is cut off, or too
   * few are there to elect one.
   */
  get awaitsLeader(): boolean {
    return !this.hasLeader && this.#node.now - this.#leaderLostAt < this.#node.settings.heartbeatTimeout;
  }

  /** Why writes cannot be coordinated now; undefined when they can, if only after an election. */
  get refusal(): string | undefined {
    if (this.#fenced !== undefined) return `fenced: ${this.#fenced}`;
    if (this.#isLeaving) return 'its proxy is being stopped';
    if (!this.hasLeader && !this.awaitsLeader) return NO_LEADER;
    // What was committed before the admission may still be missing here; a transaction that begins without it would
    // overwrite it, as nothing holds its locks here.
    if (this.#state === 'member' && this.#node.log.queue.committed >= this.#epoch) return this.#unready;
    const pause = this.#admission.pause(this.#node.now);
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
    const { members } = this.#node.log.state;
    if (this.#state === 'joining') return false; // its request for admission may still succeed
    return !members.has(this.#node.settings.self) || members.size <= this.#node.settings.minimumMembers;
  }

  setReadiness(problem: string | undefined): void {
    this.#unready = problem;
  }

  setHistoryGone(isGone: boolean): void {
    this.#isHistoryGone = isGone;
  }

  onLeaderChanged(hadLeader: boolean): void {
    if (hadLeader && !this.hasLeader) this.#leaderLostAt = this.#node.now;
    this.#admission.leaderChanged();
  }

  onCommitted(): void {
    this.#admission.committed(this.#node.now);
  }

  /** A leader sends itself no heartbeat, so it records its own membership at each tick. */
  confirmToOwnLeader(): void {
    if (this.#state === 'member') this.#parts.proposals.duties?.onOwnTick(this.#epoch, this.#node.now);
  }

  // ---- transitions

  beginRecovery(): void {
    this.#state = 'recovering';
  }

  endRecovery(): void {
    this.#state = 'catching-up';
  }

  /** An ADMIT or EXCLUDE names this node. Returns true if it ends the current epoch, as an unexpected ADMIT does. */
  onOwnEntry(index: LogIndex, command: LogCommand): boolean {
    // An ADMIT that does not list the lost transactions was requested with the node's former data.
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

  /**
   * An invariant is violated, so this node takes no further part until an operator or a reclone repairs it.
   */
  fence(reason: string): void {
    if (this.#fenced !== undefined) return;
    this.#fenced = reason;
    this.#parts.locks.left('it no longer takes part in the cluster');
    this.#node.emit({ type: 'fenced', reason });
  }

  // ---- requests to the leader

  tick(): void {
    this.#askForExclusion();
    this.#askForAdmission();
  }

  /**
   * A member that is being stopped, is without its PostgreSQL or cannot catch up asks to be excluded, rather than let
   * the others wait for its votes.
   */
  #askForExclusion(): void {
    const { self } = this.#node.settings;
    // A node that leaves may have ignored its last admission.
    const epoch = this.#isLeaving ? this.#node.log.state.members.get(self) : this.#epoch;
    if (epoch === undefined || epoch === 0) return;
    const needsCopy = this.#isHistoryGone ? 'the other nodes no longer have the history that it lacks' : undefined;
    const problem = this.#state === 'recovering' ? 'its PostgreSQL is not available' : needsCopy;
    const reason = this.#fenced ?? (this.#isLeaving ? 'its proxy is being stopped' : problem);
    if (reason !== undefined) this.#parts.proposals.suspect(self, epoch, reason, false);
  }

  #askForAdmission(): void {
    const { proposals, voice, lostClientPrepared } = this.#parts;
    if (!this.hasLeader || this.#fenced !== undefined || this.#isHistoryGone || this.#isLeaving) return;
    if (this.#state !== 'catching-up' && this.#state !== 'joining') return;
    // After the loss of its log, the node reads its old admissions again, and must not take one for the answer.
    // The entry that restores its voting right follows them all.
    if (voice.problem !== undefined) return;
    if (!this.#admission.isTime(this.#node.now, this.#node.log.queue.length)) return;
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
    proposals.proposeToLeader(command);
  }
}
