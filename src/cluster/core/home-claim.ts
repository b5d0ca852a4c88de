import type { LogState } from '../../commit/core/log-state.ts';
import { HOME_MOVES } from '../../commit/core/protocol-version.ts';
import type { LogCommand } from '../../commit/core/types.ts';
import type { Epoch, NodeId } from '../../runtime/ids.ts';

/** Milliseconds for which this node goes on asking after a session has last wanted it. */
const PERSISTENCE = 1000;

export interface HomeClaimView {
  /** 0 while this node is no member. */
  readonly epoch: () => Epoch;
  readonly logState: () => LogState;
  readonly propose: (command: LogCommand) => void;
}

/**
 * Asks for the SERIALIZABLE transactions to come to this node (commit/core/home.ts). The leader lets each node have
 * them for a while (leader-duties.ts).
 */
export class HomeClaim {
  readonly #self: NodeId;
  readonly #view: HomeClaimView;
  #wantedAt = -Infinity;

  constructor(self: NodeId, view: HomeClaimView) {
    this.#self = self;
    this.#view = view;
  }

  want(now: number): void {
    const isNew = now - this.#wantedAt > PERSISTENCE;
    this.#wantedAt = now;
    if (isNew) this.tick(now);
  }

  /** The log gives them to a node. */
  moved(to: NodeId): void {
    if (to === this.#self) this.#wantedAt = -Infinity;
  }

  tick(now: number): void {
    const { epoch, logState, propose } = this.#view;
    if (now - this.#wantedAt > PERSISTENCE || epoch() === 0) return;
    const { home, version } = logState();
    if (version < HOME_MOVES || home?.node === this.#self) return;
    propose({ type: 'serializable-home', node: this.#self, epoch: epoch() });
  }
}
