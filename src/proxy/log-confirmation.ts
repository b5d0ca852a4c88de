import { doubtAbout, missingConfirmations, type Confirmation, type Doubt } from '../cluster/core/copied-log.ts';
import type { Refusal } from '../cluster/identity/identity.ts';
import type { PresentedLog } from '../cluster/identity/peer-logs.ts';
import { VolatilePosition } from '../cluster/identity/volatile-position.ts';
import type { ClusterNode } from '../cluster/node.ts';
import { floorOf } from '../consensus/core/floor.ts';
import type { VoterState } from '../consensus/core/voting-right.ts';
import type { LogStore } from '../consensus/log-store.ts';
import type { RaftNode } from '../consensus/raft-node.ts';
import type { Referee } from '../consensus/referee/referee.ts';
import { commandText } from '../runtime/command-text.ts';
import { REFEREE, logIndex, type LogIndex, type NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';

interface Parts {
  readonly raft: RaftNode;
  readonly store: LogStore;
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
  /** For each peer that has confirmed, its own log at that time. */
  readonly #confirmed = new Map<NodeId, PresentedLog>();
  /** Set when the node starts to vote. `doubt` remains until its log has reached those of the peers. */
  #accepted: { doubt: Doubt | undefined } | undefined;
  #refereeIndex: LogIndex | undefined;
  #isAskingReferee = false;
  #hasPositionFailed = false;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.#position = new VolatilePosition(parts.state.name);
  }

  onConfirmed(peer: NodeId, log: PresentedLog): void {
    this.#confirmed.set(peer, log);
    if (this.#parts.raft.isFloorPartial) this.#setFloor();
  }

  #setFloor(): void {
    const positions = this.#confirmed.entries().map(([peer, { position }]) => [peer, position] as const);
    this.#parts.raft.setFloor(floorOf(new Map(positions)));
  }

  /** Reads the position each time, because `pgmm confirm-log` writes it while the proxy runs. */
  get #doubt(): Doubt | undefined {
    const { store, state, isCopy } = this.#parts;
    const position = this.#usePosition(() => this.#position.read());
    return doubtAbout({ isCopy, votes: state.counts, written: store.written, position });
  }

  /** Why the node must not vote yet. Undefined once it may. */
  get refusal(): Refusal | undefined {
    const doubt = this.#accepted === undefined ? this.#doubt : undefined;
    if (doubt === undefined) return undefined;
    const { raft, node } = this.#parts;
    const confirmations = new Map<NodeId, Confirmation>();
    for (const [peer, { last }] of this.#confirmed) {
      const beat = node().lastHeartbeatOf(peer);
      confirmations.set(peer, { votes: beat?.votes === true, last: logIndex(Math.max(last, beat?.decided ?? 0)) });
    }
    const { id: self, durableIndex: last } = raft.status;
    const refereeIndex = this.#refereeIndex;
    const missing = missingConfirmations({ self, voters: raft.voters, last, confirmations, refereeIndex });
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

  /** Called when Raft has started. The peers' records of this log can be behind, but their own logs are not. */
  accept(): void {
    const { log } = this.#parts;
    const doubt = this.#doubt;
    if (doubt === 'copied') log.info('data_dir is a copy, and no voter knows a later state of it');
    this.#accepted = { doubt };
    // The log can pass the recorded position before it reaches the floor, and the process can end in between.
    if (doubt === 'copied') this.#usePosition(() => this.#position.write(Number.MAX_SAFE_INTEGER));
    if (doubt !== undefined) this.#setFloor();
    this.poll();
  }

  /** Called periodically after `accept`. */
  poll(): void {
    const { raft, node } = this.#parts;
    if (this.#accepted?.doubt === 'rebooted' && this.#doubt === undefined) raft.setFloor(null);
    // Creates the file again if someone has removed it.
    this.#position.close();
    this.recordPosition();
    node().isUnconfirmedCopy = raft.isBelowFloor;
  }

  /** Called after each flush of the log, before Raft acknowledges it. */
  recordPosition(): void {
    const { raft, store, log, isCopy, persistConfirmation } = this.#parts;
    if (this.#accepted === undefined || raft.isBelowFloor) return;
    this.#usePosition(() => this.#position.write(store.written));
    if (this.#accepted.doubt === undefined) return;
    this.#accepted.doubt = undefined;
    if (!isCopy) return;
    persistConfirmation().catch((error: unknown) => {
      log.error({ err: error }, 'could not record that the copy of data_dir is confirmed');
    });
  }

  close(): void {
    this.#position.close();
  }

  /** A position that cannot be read or written is missing, which only makes the next start wait for the peers. */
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
