import type { Coordinator } from '../../commit/core/coordinator.ts';
import type { Participant } from '../../commit/core/participant.ts';
import { parseGid } from '../../commit/gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { PeerMessage } from '../messages.ts';
import type { NodeSettings } from './types.ts';

interface InquiryParts {
  readonly coordinator: Pick<Coordinator, 'has' | 'isAborting'>;
  readonly participant: Pick<Participant, 'undecided'>;
  /** The epoch that this run was admitted under, 0 while it is no member. */
  readonly epoch: () => Epoch;
  /** The log was read up to here without a hole. */
  readonly readUpTo: () => LogIndex;
  readonly send: (to: NodeId, message: PeerMessage) => void;
}

/** What became of transactions that stay undecided: participants ask their origin, which answers for its own. */
export class Inquiries {
  readonly #settings: Pick<NodeSettings, 'self' | 'nodes'>;
  readonly #parts: InquiryParts;
  #lastUndecided = new Set<Gid>();

  constructor(settings: Pick<NodeSettings, 'self' | 'nodes'>, parts: InquiryParts) {
    this.#settings = settings;
    this.#parts = parts;
  }

  /** What stays undecided from one round to the next may have lost its abort with a link: its origin is asked. */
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

  /** Its messages may have been lost with the link that was there before. */
  askOne(peer: NodeId): void {
    const gids = this.#parts.participant.undecided(peer);
    if (gids.length > 0) this.#parts.send(peer, { t: 'ask', gids });
  }

  /**
   * A participant wants to know what became of these. Only this very epoch's can be answered for; others the log
   * settles.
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
