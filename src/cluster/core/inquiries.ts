import type { Coordinator } from '../../commit/core/coordinator.ts';
import type { Participant } from '../../commit/core/participant.ts';
import { parseGid } from '../../commit/gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { PeerMessage } from '../messages.ts';
import type { NodeSettings } from './types.ts';

interface InquiryParts {
  readonly coordinator: Pick<Coordinator, 'has' | 'isAborting'>;
  readonly participant: Pick<Participant, 'undecided'>;
  /** The epoch under which this run of the proxy was admitted, or 0 while the node is not a member. */
  readonly epoch: () => Epoch;
  /** The index up to which this node has read the log without a gap. */
  readonly readUpTo: () => LogIndex;
  readonly send: (to: NodeId, message: PeerMessage) => void;
}

/** Asks the origins of transactions that stay undecided whether they are still active, and answers such questions. */
export class Inquiries {
  readonly #settings: Pick<NodeSettings, 'self' | 'nodes'>;
  readonly #parts: InquiryParts;
  #lastUndecided = new Set<Gid>();

  constructor(settings: Pick<NodeSettings, 'self' | 'nodes'>, parts: InquiryParts) {
    this.#settings = settings;
    this.#parts = parts;
  }

  /**
   * Asks about the transactions that were already undecided at the previous call. Their abort messages may have been
   * lost when a link broke.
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
   * Reports to a participant which of these transactions are no longer active. Only transactions of the current epoch
   * get an answer, because the log decides those of earlier epochs.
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
