/**
 * Tracks how much of this node's Raft state is on disk. Storage can lag behind the core by any number of requests. Most
 * messages can be sent regardless, but votes and acknowledgements assert that some state is durable. Those messages are
 * buffered here until storage has confirmed all earlier requests. The state after a crash is therefore consistent with
 * every message that the node has sent.
 */
import type { LogIndex } from '../../runtime/ids.ts';
import { invariant } from './invariant.ts';
import type { HardState, Outgoing } from './types.ts';

interface Request {
  readonly seq: number;
  readonly hardState: HardState;
  /** The log's last index when the request was issued. Lowered if a later request truncates the log. */
  lastIndex: LogIndex;
}

export class Durability {
  #issued = 0;
  #confirmed = 0;
  #requests: Request[] = [];
  #buffered: { readonly seq: number; readonly outgoing: Outgoing }[] = [];
  #index: LogIndex;
  #hardState: HardState;

  constructor(hardState: HardState, lastIndex: LogIndex) {
    this.#hardState = hardState;
    this.#index = lastIndex;
  }

  /** The index up to which the current log is durable. It decreases when the log is truncated. */
  get index(): LogIndex {
    return this.#index;
  }

  get hardState(): HardState {
    return this.#hardState;
  }

  /** Records a truncation of the log. Call this before `issue` for the request that contains the truncation. */
  truncate(from: LogIndex): void {
    const end = (from - 1) as LogIndex;
    if (this.#index > end) this.#index = end;
    for (const request of this.#requests) if (request.lastIndex > end) request.lastIndex = end;
  }

  issue(hardState: HardState, lastIndex: LogIndex): number {
    this.#issued++;
    this.#requests.push({ seq: this.#issued, hardState, lastIndex });
    return this.#issued;
  }

  /** Buffers the messages until all storage requests so far are durable. If they already are, returns the messages. */
  sendAfterSync(outgoing: readonly Outgoing[]): readonly Outgoing[] {
    if (this.#confirmed === this.#issued) return outgoing;
    for (const one of outgoing) this.#buffered.push({ seq: this.#issued, outgoing: one });
    return [];
  }

  /** Records that all requests up to `seq` are durable. Returns the buffered messages that can be sent, in order. */
  confirm(seq: number): Outgoing[] {
    invariant(seq > this.#confirmed && seq <= this.#issued, () => `request ${seq} confirmed, ${this.#issued} issued`);
    this.#confirmed = seq;
    while (this.#requests.length > 0 && this.#requests[0].seq <= seq) {
      const request = this.#requests.shift()!;
      this.#hardState = request.hardState;
      if (request.lastIndex > this.#index) this.#index = request.lastIndex;
    }
    let count = this.#buffered.findIndex((buffered) => buffered.seq > seq);
    if (count === -1) count = this.#buffered.length;
    return withoutSuperseded(this.#buffered.splice(0, count).map((buffered) => buffered.outgoing));
  }
}

/** Drops each acknowledgement that the next message supersedes. Acknowledgements to one leader are cumulative. */
function withoutSuperseded(outgoing: Outgoing[]): Outgoing[] {
  return outgoing.filter((one, i) => {
    const next = outgoing.at(i + 1);
    return !(
      one.message.type === 'appendAccepted' &&
      next?.message.type === 'appendAccepted' &&
      next.to === one.to &&
      next.message.term === one.message.term &&
      next.message.match >= one.message.match
    );
  });
}
