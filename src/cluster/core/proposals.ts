import { isLeaseMove } from '../../commit/core/lease-holder.ts';
import type { LogState } from '../../commit/core/log-state.ts';
import { OLDEST_VERSION, PROTOCOL_VERSION, SINCE_0_11 } from '../../commit/core/protocol-version.ts';
import type { LogCommand } from '../../commit/core/types.ts';
import type { Epoch, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Heartbeat, PeerMessage } from '../messages.ts';
import { LeaderDuties } from './leader-duties.ts';
import type { NodeEffect, NodeEvent, NodeSettings } from './types.ts';

type Proposal = Extract<PeerMessage, { t: 'propose' }>;
type Reason = Extract<PeerMessage, { t: 'rejected' }>['reason'];

export interface ProposalsView {
  /** The state of the log entries that this node has applied. */
  readonly logState: () => LogState;
  /** The index up to which this node has read the log without a gap. Proposals carry it as `asOf`. */
  readonly readUpTo: () => LogIndex;
  readonly now: () => number;
  readonly mayAdmit: (node: NodeId) => boolean;
  /** Wall-clock milliseconds, used only for the timestamps of log entries. */
  readonly wall: () => number;
  readonly emit: (effect: NodeEffect) => void;
  readonly rejected: (term: number, command: LogCommand, reason: Reason) => void;
}

/**
 * Gets commands into the decision log. Every node sends its proposals to the leader, which validates and appends them
 * (leader-duties.ts). The leader's own proposals pass the same validation.
 */
export class Proposals {
  readonly #settings: NodeSettings;
  readonly #view: ProposalsView;
  #leader: { readonly node: NodeId; readonly term: number } | undefined;
  #duties: LeaderDuties | undefined;
  /** The peers whose last heartbeat came from a proxy before SINCE_0_11. */
  readonly #earlierPeers = new Set<NodeId>();
  /**
   * Set while this leader accepts no proposals because Raft has refused to append an entry. `index` is the last index
   * before that entry, and `duties` is the leader's state at the refusal.
   */
  #refusedAfter: { readonly index: LogIndex; readonly duties: LeaderDuties } | undefined;

  /**
   * Buffers the proposals that arrive after this node is elected, but before it can validate them. Peers learn of a new
   * leader when they receive its first entry, but the leader is ready only when that entry is committed and applied.
   * Most peers therefore propose too early, and without this buffer would have to wait for their retry interval.
   */
  #early: { readonly term: number; readonly proposals: (readonly [NodeId, Proposal])[] } | undefined;

  constructor(settings: NodeSettings, view: ProposalsView) {
    this.#settings = settings;
    this.#view = view;
  }

  /**
   * The current leader. Undefined if none is known, or if this node is elected but has yet to apply earlier entries.
   */
  get leader(): { readonly node: NodeId; readonly term: number } | undefined {
    return this.#leader;
  }

  /** Defined only while this node is the leader and accepts proposals. */
  get duties(): LeaderDuties | undefined {
    return this.#duties;
  }

  onBeat(from: NodeId, beat: Heartbeat, now: number): void {
    if (beat.version < SINCE_0_11) this.#earlierPeers.add(from);
    else this.#earlierPeers.delete(from);
    this.#duties?.onBeat(from, beat, now);
  }

  // ---- leadership

  onLeadership({ leader, term, ready }: Extract<NodeEvent, { type: 'leadership' }>): void {
    const isSelf = leader === this.#settings.self;
    this.#leader = leader === null || (isSelf && !ready) ? undefined : { node: leader, term };
    if (!isSelf || !ready) this.#duties = undefined;
    else if (this.#duties?.term !== term)
      this.#duties = new LeaderDuties(this.#settings, term, this.#view.logState(), this.#view.now());
    const early = this.#early?.term === term && isSelf ? this.#early : undefined;
    this.#early = isSelf && !ready ? (early ?? { term, proposals: [] }) : undefined;
    if (this.#early === undefined)
      for (const [from, proposal] of early?.proposals ?? []) this.onProposal(from, proposal);
  }

  /**
   * Stops accepting proposals after Raft has refused to append an entry. Either this node has lost the leadership,
   * which Raft reports next, or too many entries are in progress. `LeaderDuties` has already applied the refused entry
   * to its copy of the log state, so `resumeDuties` must rebuild that copy.
   */
  onAppendRefused(index: LogIndex | undefined): void {
    const duties = this.#duties;
    if (duties === undefined) return;
    this.#duties = undefined;
    if (index === undefined) return;
    this.#refusedAfter = { index: (index - 1) as LogIndex, duties };
    this.resumeDuties();
  }

  /** After Raft has refused an entry, accepts proposals again as soon as all earlier entries have been applied. */
  resumeDuties(): void {
    const refused = this.#refusedAfter;
    const logState = this.#view.logState();
    if (refused === undefined || logState.index < refused.index) return;
    this.#refusedAfter = undefined;
    const { node, term } = this.#leader ?? {};
    if (node !== this.#settings.self || term !== refused.duties.term) return;
    this.#duties = new LeaderDuties(this.#settings, term, logState, this.#view.now(), refused.duties);
  }

  // ---- proposals

  propose(to: NodeId, term: number, command: LogCommand, votes: readonly (readonly [NodeId, Epoch])[] = []): void {
    this.#send(to, { t: 'propose', term, command, votes, asOf: this.#view.readUpTo() });
  }

  requestAdmission(command: Extract<LogCommand, { type: 'admit' }>, mustBeCurrent: boolean): void {
    if (this.#leader === undefined) return;
    const { node, term } = this.#leader;
    // Such a leader keeps a lower version until all voters have reported. This node cannot be a member at that version.
    if (this.#earlierPeers.has(node) && this.#view.logState().recordedVersion < OLDEST_VERSION) return;
    const version = this.#settings.version ?? PROTOCOL_VERSION;
    this.#send(node, { t: 'propose', term, command, votes: [], asOf: this.#view.readUpTo(), version, mustBeCurrent });
  }

  #send(to: NodeId, message: Proposal): void {
    if (to === this.#settings.self) this.onProposal(to, message);
    else this.#view.emit({ type: 'send', to, message });
  }

  /** Proposes the command to the current leader. Does nothing if no leader is known. */
  proposeToLeader(command: LogCommand): void {
    if (this.#leader !== undefined) this.propose(this.#leader.node, this.#leader.term, command);
  }

  onProposal(from: NodeId, proposal: Proposal): void {
    const { term, command, votes, asOf } = proposal;
    if (this.#early?.term === term) {
      this.#early.proposals.push([from, proposal]);
      return;
    }
    const duties = this.#duties;
    // Only the leader of the addressed term may answer. Other nodes ignore the proposal, and the sender retries.
    if (duties === undefined || duties.term !== term || duties.isSuperseded(command)) return;
    if (isLeaseMove(command) && !duties.mayMoveLease(from, command.node)) return;
    // A request for admission carries the node's protocol version, which may allow the cluster's version in the log to
    // be raised. Do that before appending the ADMIT, so that a new cluster has all features by the time its last node
    // accepts writes.
    if (proposal.version !== undefined) {
      duties.onVersion(from, proposal.version);
      this.#upgrade();
    }
    if (command.type === 'admit' && !this.#view.mayAdmit(command.node)) return;
    if (proposal.mustBeCurrent === true && duties.lastCommit > asOf) return;
    const reason = duties.check(command, new Map(votes), asOf);
    if (reason === undefined)
      this.#view.emit({ type: 'append', term, index: duties.append(command, this.#view.now()), command });
    else if (reason.type === 'already-committed') return;
    else if (from === this.#settings.self) this.#view.rejected(term, command, reason);
    else this.#view.emit({ type: 'send', to: from, message: { t: 'rejected', term, command, reason } });
  }

  // ---- the leader's own proposals

  #proposeAsLeader(command: LogCommand): void {
    if (this.#duties !== undefined) this.propose(this.#settings.self, this.#duties.term, command);
  }

  #upgrade(): void {
    const version = this.#duties?.upgrade;
    if (version !== undefined) this.#proposeAsLeader({ type: 'upgrade', version });
  }

  /** Appends the VOTER entry that gives the voting right to a voter with a new log. */
  grantVotingRight(node: NodeId, logName: string): void {
    if (!this.#settings.voters.includes(node)) return;
    this.#proposeAsLeader({ type: 'voter', node, memory: logName, time: this.#view.wall() });
  }

  changeVoters(voters: readonly NodeId[]): void {
    this.#proposeAsLeader({ type: 'voters', voters });
  }

  appendNoOp(): void {
    if (this.#duties === undefined) return;
    const index = this.#duties.append(undefined, this.#view.now());
    this.#view.emit({ type: 'append', term: this.#duties.term, index, command: undefined });
  }

  /** Runs the leader's periodic work: raises the log's protocol version, and frees expired advisory locks. */
  tick(now: number): void {
    this.#upgrade();
    for (const { node, epoch } of this.#duties?.freeable(this.#view.logState(), now) ?? [])
      this.#proposeAsLeader({ type: 'free-locks', node, epoch });
  }
}
