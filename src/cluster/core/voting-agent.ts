import { VotingRight, type VoterState, type VotingRightMessage } from '../../consensus/core/voting-right.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { NodeEffect } from './types.ts';

/**
 * Exchanges the messages that obtain this node's voting right in Raft. consensus/core/voting-right.ts has the rules.
 */
export class VotingAgent {
  readonly #self: NodeId;
  readonly #voters: readonly NodeId[];
  readonly #emit: (effect: NodeEffect) => void;
  /** Undefined until the log on disk is confirmed to belong to this node. No messages are sent before that. */
  #right: VotingRight | undefined;

  constructor(self: NodeId, voters: readonly NodeId[], emit: (effect: NodeEffect) => void) {
    this.#self = self;
    this.#voters = voters;
    this.#emit = emit;
  }

  /** The reason, for operators, why this node has no voting right. Undefined if it has the right, or before `begin`. */
  get problem(): string | undefined {
    return this.#right?.problem;
  }

  begin(state: VoterState): void {
    this.#right = new VotingRight(this.#self, this.#voters, state);
    if (this.#right.begin()) this.#onGranted();
  }

  /**
   * Handles the latest VOTER entry for this node, if any. The entry grants the voting right only if `logName` is the
   * random name that the node's current log got when it was created.
   */
  onVoterEntry(logName: string | undefined): void {
    if (this.#right?.onVoterEntry(logName) === true) this.#onGranted();
  }

  onMessage(from: NodeId, message: VotingRightMessage): void {
    const right = this.#right;
    if (right === undefined) return;
    if (message.t === 'memories') {
      const answer = right.answer(from, message.known);
      if (answer !== undefined) this.#send(from, answer);
      return;
    }
    const next = right.onAnswer(from, message);
    if (next === 'counts') this.#onGranted();
    else if (next === 'ask') this.ask(undefined);
  }

  /**
   * Requests the voting right in two ways, because this node does not know whether the cluster exists yet. For a new
   * cluster, it asks the other voters to create the cluster with it. For an existing cluster, it asks the leader, if
   * any, for a VOTER entry.
   */
  ask(leader: NodeId | undefined): void {
    for (const voter of this.#voters) this.askOne(voter);
    const right = this.#right;
    if (right === undefined || right.counts || leader === undefined) return;
    this.#send(leader, { t: 'let-in', memory: right.memory.name });
  }

  askOne(voter: NodeId): void {
    const question = this.#right?.question;
    if (question !== undefined && voter !== this.#self) this.#send(voter, question);
  }

  #onGranted(): void {
    this.#emit({ type: 'counts', founders: this.#right!.memory.founders });
  }

  #send(to: NodeId, message: Extract<NodeEffect, { type: 'send' }>['message']): void {
    this.#emit({ type: 'send', to, message });
  }
}
