import type { Coordinator } from '../../commit/core/coordinator.ts';
import type { Participant } from '../../commit/core/participant.ts';
import { parseGid } from '../../commit/gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { PeerMessage } from '../messages.ts';
import type { NodeSettings } from './types.ts';

interface InquiryParts {
  readonly coordinator: Pick<Coordinator, 'has' | 'isAborting'>;
  readonly participant: Pick<Participant, 'undecided'>;
  /** The epoch under which this proxy process was admitted, or 0 while the node is not a member. */
  readonly epoch: () => Epoch;
  /** The index up to which this node has read the log without a gap. */
  readonly readUpTo: () => LogIndex;
  readonly send: (to: NodeId, message: PeerMessage) => void;
}

/** When a peer's transaction stays undecided, asks that peer whether it is still active. Also answers such requests. */
export class Inquiries {
  readonly #settings: Pick<NodeSettings, 'self' | 'nodes'>;
  readonly #parts: InquiryParts;
  #lastUndecided = new Set<Gid>();

  constructor(settings: Pick<NodeSettings, 'self' | 'nodes'>, parts: InquiryParts) {
    this.#settings = settings;
    this.#parts = parts;
  }

  /**
   * Asks each origin for the outcome of its transactions that have been undecided since the previous call. The origin
   * may have sent an abort message that was lost when a link broke.
   */
  ask(): void {
    const { participant, send } = this.#parts;
    const undecided = new Set<Gid>();
    for (const node of this.#settings.nodes) {
      const gids = participant.undecided(node);
      const old = gids.filter((gid) => this.#lastUndecided.has(gid));
      if (old.length > 0 && node !== this.#settings.self) send(node, { t: 'ask', gids: old });
      for (const gid of gids) undecided.add(gid);
    }
    this.#lastUndecided = undecided;
  }

  /** Asks a reconnected peer about all its undecided transactions, because its abort messages may have been lost. */
  askOne(peer: NodeId): void {
    const gids = this.#parts.participant.undecided(peer);
    if (gids.length > 0) this.#parts.send(peer, { t: 'ask', gids });
  }

  /**
   * Answers a peer's inquiry by naming the transactions that are no longer active here. Transactions of this node's
   * earlier epochs get no answer, because the peer can read their outcome from the log.
   */
  onAsk(from: NodeId, gids: readonly Gid[]): void {
    const { coordinator, epoch, readUpTo, send } = this.#parts;
    if (epoch() === 0) return;
    for (const gid of gids) {
      if (parseGid(gid)?.epoch !== epoch()) continue;
      if (coordinator.isAborting(gid)) send(from, { t: 'not-active', gid, asOf: 0 as LogIndex });
      else if (!coordinator.has(gid)) send(from, { t: 'not-active', gid, asOf: readUpTo() });
    }
  }
}
