import { VoterStanding, type Memory, type StandingMessage } from '../../consensus/core/standing.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { NodeEffect } from './types.ts';

/** Exchanges the messages that obtain this node's voting right in Raft. consensus/core/standing.ts has the rules. */
export class Voice {
  readonly #self: NodeId;
  readonly #voters: readonly NodeId[];
  readonly #emit: (effect: NodeEffect) => void;
  /** Undefined until the log on disk is confirmed to belong to this node. No messages are sent before that. */
  #standing: VoterStanding | undefined;

  constructor(self: NodeId, voters: readonly NodeId[], emit: (effect: NodeEffect) => void) {
    this.#self = self;
    this.#voters = voters;
    this.#emit = emit;
  }

  /** The reason, for operators, why this node has no voting right. Undefined if it has the right, or before `begin`. */
  get problem(): string | undefined {
    return this.#standing?.problem;
  }

  begin(memory: Memory): void {
    this.#standing = new VoterStanding(this.#self, this.#voters, memory);
    if (this.#standing.begin()) this.#counts();
  }

  /** Takes the log name from this node's latest VOTER entry, if any. A matching name grants the voting right. */
  read(memory: string | undefined): void {
    if (this.#standing?.onLetIn(memory) === true) this.#counts();
  }

  onMessage(from: NodeId, message: StandingMessage): void {
    const standing = this.#standing;
    if (standing === undefined) return;
    if (message.t === 'memories') {
      const answer = standing.answer(from, message.known);
      if (answer !== undefined) this.#send(from, answer);
      return;
    }
    const next = standing.onAnswer(from, message);
    if (next === 'counts') this.#counts();
    else if (next === 'ask') this.ask(undefined);
  }

  /**
   * Requests the voting right in both ways: asks the other voters whether they are founding a new cluster, and asks the
   * leader of an existing cluster for a VOTER entry.
   */
  ask(leader: NodeId | undefined): void {
    for (const voter of this.#voters) this.askOne(voter);
    const standing = this.#standing;
    if (standing === undefined || standing.counts || leader === undefined) return;
    this.#send(leader, { t: 'let-in', memory: standing.memory.name });
  }

  askOne(voter: NodeId): void {
    const question = this.#standing?.question;
    if (question !== undefined && voter !== this.#self) this.#send(voter, question);
  }

  #counts(): void {
    this.#emit({ type: 'counts', founders: this.#standing!.memory.founders });
  }

  #send(to: NodeId, message: Extract<NodeEffect, { type: 'send' }>['message']): void {
    this.#emit({ type: 'send', to, message });
  }
}
