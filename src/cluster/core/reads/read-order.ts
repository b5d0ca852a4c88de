import type { Epoch, Gid, LogIndex, NodeId } from '../../../runtime/ids.ts';
import type { NodeContext } from '../node-context.ts';
import type { Visibility } from '../visibility.ts';
import { InFlight } from './in-flight.ts';
import { OriginFirst } from './origin-first.ts';

type Vote = readonly [NodeId, Epoch];

interface View {
  readonly epoch: () => Epoch;
  /** Whether the log may commit, or has committed, a transaction that this node has not. */
  readonly isUnfinished: (gid: Gid) => boolean;
}

/** Decides what a statement must wait for, so that it sees whatever any client has seen (docs/internals/reads.md). */
export class ReadOrder {
  readonly inFlight: InFlight;
  readonly originFirst: OriginFirst;
  readonly #node: NodeContext;
  readonly #view: View;
  /** For each local transaction that is not proposed yet, the votes that promise to show it only after this node. */
  readonly #promises = new Map<Gid, Vote[]>();
  #epoch = 0 as Epoch;

  constructor(node: NodeContext, visibility: Visibility, view: View) {
    this.#node = node;
    this.#view = view;
    this.inFlight = new InFlight(view.isUnfinished);
    this.originFirst = new OriginFirst(node, visibility);
  }

  /** Whether a statement that arrives now must wait. */
  get delaysReads(): boolean {
    return !this.inFlight.isEmpty || this.originFirst.isAhead;
  }

  /** Called when this node votes yes. Returns whether the vote promises that the origin commits first. */
  onVote(gid: Gid): boolean {
    this.inFlight.add(gid, this.#node.instant);
    return this.originFirst.promise(gid);
  }

  onPromise(gid: Gid, vote: Vote): void {
    const known = this.#promises.get(gid);
    if (known === undefined) this.#promises.set(gid, [vote]);
    else known.push(vote);
  }

  /** Any node can commit a client-prepared transaction, at any later time, so promises do not apply to it. */
  onProposal(gid: Gid, votes: readonly Vote[], isClientPrepared: boolean): void {
    const promises = this.#promises.get(gid) ?? [];
    this.#promises.delete(gid);
    const hasPromised = ([node, epoch]: Vote): boolean =>
      node === this.#node.settings.self || promises.some((one) => one[0] === node && one[1] === epoch);
    if (isClientPrepared || !votes.every(hasPromised)) this.inFlight.add(gid, this.#node.instant);
  }

  /** Called after each log entry. */
  onEntry(): void {
    if (this.#view.epoch() === this.#epoch) return;
    this.#epoch = this.#view.epoch();
    if (this.#epoch === 0) return;
    this.originFirst.onAdmitted(this.#epoch as number as LogIndex);
    for (const { gid } of this.#node.log.state.clientPrepared.list()) this.inFlight.add(gid, this.#node.instant);
  }

  tick(): void {
    const { isUnfinished } = this.#view;
    this.inFlight.removeFinished();
    this.originFirst.removeAborted(isUnfinished);
    for (const gid of this.#promises.keys()) if (!isUnfinished(gid)) this.#promises.delete(gid);
  }
}
