import { doubtAbout, missingConfirmations, type Confirmation, type Doubt } from '../cluster/core/copied-log.ts';
import type { Refusal } from '../cluster/identity/identity.ts';
import { VolatilePosition } from '../cluster/identity/volatile-position.ts';
import type { ClusterNode } from '../cluster/node.ts';
import { REFEREE } from '../consensus/core/referee.ts';
import type { VoterState } from '../consensus/core/voting-right.ts';
import type { RaftNode } from '../consensus/raft-node.ts';
import type { Referee } from '../consensus/referee/referee.ts';
import { commandText } from '../runtime/command-text.ts';
import { logIndex, type LogIndex, type NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';

interface Parts {
  readonly raft: RaftNode;
  readonly referee: Referee | undefined;
  readonly node: () => ClusterNode;
  readonly log: Logger;
  readonly state: VoterState;
  /** Whether identity.json is a copy. */
  readonly isCopy: boolean;
  readonly persistConfirmation: () => Promise<void>;
}

/** Keeps a node from voting while its `data_dir` may have been rolled back; see cluster/core/copied-log.ts. */
export class LogConfirmation {
  readonly #parts: Parts;
  readonly #position: VolatilePosition;
  /** For each peer that has confirmed, the end of its own log at that time. */
  readonly #confirmed = new Map<NodeId, LogIndex>();
  #isAccepted = false;
  #refereeIndex: LogIndex | undefined;
  #isAskingReferee = false;
  #recorded: LogIndex | undefined;
  #hasPositionFailed = false;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.#position = new VolatilePosition(parts.state.name);
  }

  onConfirmed(peer: NodeId, last: LogIndex): void {
    this.#confirmed.set(peer, last);
  }

  /** Reads the position each time, because `pgmm confirm-log` writes it while the proxy runs. */
  get #doubt(): Doubt | undefined {
    if (this.#isAccepted) return undefined;
    const { raft, state, isCopy } = this.#parts;
    const position = this.#usePosition(() => this.#position.read());
    return doubtAbout({ isCopy, votes: state.counts, last: raft.status.durableIndex, position });
  }

  /** Why the node must not vote yet. Undefined once it may. */
  get refusal(): Refusal | undefined {
    const doubt = this.#doubt;
    if (doubt === undefined) return undefined;
    const { raft, node } = this.#parts;
    const confirmations = new Map<NodeId, Confirmation>();
    for (const [peer, last] of this.#confirmed) {
      const beat = node().lastHeartbeatOf(peer);
      confirmations.set(peer, { votes: beat?.votes === true, last: logIndex(Math.max(last, beat?.decided ?? 0)) });
    }
    const { id: self, durableIndex: last } = raft.status;
    const refereeIndex = this.#refereeIndex;
    const missing = missingConfirmations({ doubt, self, voters: raft.voters, last, confirmations, refereeIndex });
    if (missing.length === 0) return undefined;
    const whom = missing.map((id) => (id === REFEREE ? 'the referee' : `node ${id}`)).join(' and ');
    const reason =
      doubt === 'copied'
        ? `data_dir is a copy, and ${whom} must confirm that it lacks no commit: start all voters, or run ` +
          `"${commandText('force-quorum')}" if one is lost`
        : `the machine has restarted, and ${whom} must confirm that it lacks no commit: start all voters, or, if ` +
          `one is lost and this machine was not restored from a snapshot, run "${commandText('confirm-log')}"`;
    return { code: doubt, reason };
  }

  /** Called when the node starts to vote. */
  accept(): void {
    const { log, isCopy, persistConfirmation } = this.#parts;
    if (this.#doubt === 'copied') log.info('data_dir is a copy, and no voter knows a later state of it');
    this.#isAccepted = true;
    this.recordPosition();
    if (!isCopy) return;
    persistConfirmation().catch((error: unknown) => {
      log.error({ err: error }, 'could not record that the copy of data_dir is confirmed');
    });
  }

  recordPosition(): void {
    const { commitIndex, durableIndex } = this.#parts.raft.status;
    const index = logIndex(Math.min(commitIndex, durableIndex));
    // A node that has just started does not know yet which of its entries are decided.
    const earlier = this.#recorded ?? this.#usePosition(() => this.#position.read()) ?? 0;
    this.#recorded = earlier > index && earlier <= durableIndex ? logIndex(earlier) : index;
    this.#usePosition(() => this.#position.write(this.#recorded!));
  }

  /** A position that cannot be read or written is missing, which only makes the next start wait for a peer. */
  #usePosition<Result>(use: () => Result): Result | undefined {
    try {
      return use();
    } catch (error) {
      if (!this.#hasPositionFailed)
        this.#parts.log.warn(`could not use ${this.#position.path}: ${(error as Error).message}`);
      this.#hasPositionFailed = true;
      return undefined;
    }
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
