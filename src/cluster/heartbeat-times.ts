import type { NodeId } from '../runtime/ids.ts';

/** The milliseconds by which two clocks must differ, and for which they must do so, to count as skewed. */
const SKEW = 2000;

interface Arrival {
  readonly at: number;
  readonly offset: number;
  /** The arrival time from which every heartbeat has had an offset of at least SKEW. */
  readonly skewedSince: number | undefined;
}

/** Records when the peers' heartbeats arrive, for the status. All times are monotonic milliseconds. */
export class HeartbeatTimes {
  readonly #last = new Map<NodeId, Arrival>();

  /** `offset` is the wall time in the heartbeat minus this node's wall time. */
  record(from: NodeId, at: number, offset: number): void {
    const skewedSince = Math.abs(offset) < SKEW ? undefined : (this.#last.get(from)?.skewedSince ?? at);
    this.#last.set(from, { at, offset, skewedSince });
  }

  silenceOf(node: NodeId, now: number): number | undefined {
    const last = this.#last.get(node);
    return last && now - last.at;
  }

  /**
   * Returns by how much the peer's clock is ahead, if it is skewed. The offset must persist, because heartbeats that
   * were queued during a stall also have an old time.
   */
  skewOf(node: NodeId): number | undefined {
    const last = this.#last.get(node);
    return last?.skewedSince !== undefined && last.at - last.skewedSince >= SKEW ? last.offset : undefined;
  }
}
