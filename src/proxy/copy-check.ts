import { missingConfirmations, type Confirmation } from '../cluster/core/copied-log.ts';
import type { Refusal } from '../cluster/identity/identity.ts';
import type { ClusterNode } from '../cluster/node.ts';
import { REFEREE } from '../consensus/core/referee.ts';
import type { RaftNode } from '../consensus/raft-node.ts';
import type { Referee } from '../consensus/referee/referee.ts';
import { commandText } from '../runtime/command-text.ts';
import { logIndex, type LogIndex, type NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';

interface CopyCheckParts {
  readonly raft: RaftNode;
  readonly referee: Referee | undefined;
  readonly node: () => ClusterNode;
  readonly log: Logger;
}

/** Collects the confirmations that a node needs if its `data_dir` is a copy; see cluster/core/copied-log.ts. */
export class CopyCheck {
  readonly #parts: CopyCheckParts;
  /** For each peer that has confirmed, the end of its own log at that time. */
  readonly #confirmed = new Map<NodeId, LogIndex>();
  #refereeIndex: LogIndex | undefined;
  #isAskingReferee = false;

  constructor(parts: CopyCheckParts) {
    this.#parts = parts;
  }

  onConfirmed(peer: NodeId, last: LogIndex): void {
    this.#confirmed.set(peer, last);
  }

  /** Why the node must not vote yet. Undefined once it may. */
  get refusal(): Refusal | undefined {
    const { raft, node } = this.#parts;
    const confirmations = new Map<NodeId, Confirmation>();
    for (const [peer, last] of this.#confirmed) {
      const beat = node().lastHeartbeatOf(peer);
      confirmations.set(peer, { votes: beat?.votes === true, last: logIndex(Math.max(last, beat?.decided ?? 0)) });
    }
    const { id: self, durableIndex: last } = raft.status;
    const refereeIndex = this.#refereeIndex;
    const missing = missingConfirmations({ self, voters: raft.voters, last, confirmations, refereeIndex });
    if (missing.length === 0) return undefined;
    const whom = missing.map((id) => (id === REFEREE ? 'the referee' : `node ${id}`)).join(' and ');
    const reason =
      `data_dir is a copy, and ${whom} must confirm that it lacks no commit: start all voters, or run ` +
      `"${commandText('force-quorum')}" if one is lost`;
    return { code: 'copied', reason };
  }

  /** Reads the referee's position once. A later one could be ahead of the peer's heartbeats for ever. */
  async askReferee(): Promise<void> {
    const { referee, log } = this.#parts;
    if (referee === undefined || this.#refereeIndex !== undefined || this.#isAskingReferee) return;
    this.#isAskingReferee = true;
    try {
      this.#refereeIndex = await referee.readPosition();
    } catch (error) {
      log.warn(`could not read the position of the referee: ${(error as Error).message}`);
    } finally {
      this.#isAskingReferee = false;
    }
  }
}
