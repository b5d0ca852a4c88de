import type { Metrics } from '../admin/metrics.ts';
import type { Departure } from '../cluster/departure.ts';
import { LogCompaction } from '../cluster/log-compaction.ts';
import type { NodeList } from '../cluster/core/node-list.ts';
import type { ClusterNode } from '../cluster/node.ts';
import type { PeerLinks } from '../cluster/links/peer-links.ts';
import type { SecretChange } from '../cluster/secrets/secret-change.ts';
import type { Refusal } from '../cluster/identity/identity.ts';
import { namesToPresent } from '../cluster/identity/met-logs.ts';
import type { PeerLogs } from '../cluster/identity/peer-logs.ts';
import { refuseOtherNodes } from '../cluster/stored-voters.ts';
import { allNodes, isFollower, type Config } from '../config/schema.ts';
import { decodeSnapshot } from '../commit/log-codec.ts';
import type { VoterState } from '../consensus/core/voting-right.ts';
import type { LogStore } from '../consensus/log-store.ts';
import type { RaftNode } from '../consensus/raft-node.ts';
import type { Logger } from '../runtime/log.ts';
import type { Referee } from '../consensus/referee/referee.ts';
import { LogConfirmation } from './log-confirmation.ts';
import {
  createDeparture,
  createLinks,
  createNodeList,
  createRaft,
  createReferee,
  createSecretChange,
  type LinkParts,
  type RaftParts,
} from './parts.ts';

interface VoterOptions
  extends Pick<LinkParts, 'peerLogs' | 'node' | 'onLogRegressed'>, Pick<RaftParts, 'restored' | 'failed' | 'late'> {
  readonly store: LogStore;
  readonly state: VoterState;
  /** Whether the log on disk is known to be incomplete. It is not used then, and says nothing about the voters. */
  readonly isLogRefused?: boolean;
  /** Whether `data_dir` is a copy. `start` then takes effect only when the other voters have confirmed the log. */
  readonly isCopy: boolean;
  readonly persistConfirmation: () => Promise<void>;
  readonly metrics: Metrics;
  /** The number of log entries between two compactions. */
  readonly compactEvery: number;
  readonly onSigningChanged?: () => void;
}

/** The parts with which a proxy or a witness takes part in Raft. */
export class Voter {
  readonly secrets: SecretChange;
  readonly peerLogs: PeerLogs;
  readonly links: PeerLinks;
  readonly referee: Referee | undefined;
  readonly raft: RaftNode;
  readonly compaction: LogCompaction;
  readonly #config: Config;
  readonly #log: Logger;
  readonly #options: VoterOptions;
  readonly #confirmation: LogConfirmation;
  #nodes!: NodeList;
  #departure!: Departure;
  #isStarted = false;
  #isStartDue = false;

  constructor(config: Config, log: Logger, options: VoterOptions) {
    const { restored, store, state, metrics } = options;
    if (options.isLogRefused !== true) refuseOtherNodes(config, state, restored);
    const raft = (): RaftNode => this.raft;
    this.#config = config;
    this.#log = log;
    this.#options = options;
    this.peerLogs = options.peerLogs;
    this.secrets = createSecretChange(config, log, { ...options, links: () => this.links });
    this.links = createLinks(config, log, {
      ...options,
      secrets: this.secrets,
      raft,
      ownLog: state.name,
      onLogConfirmed: (peer, presented) => this.#confirmation.onConfirmed(peer, presented),
    });
    this.links.metLogs = () =>
      namesToPresent({ ...state, counts: isFollower(config) || this.#hasVotingRight }, this.peerLogs.records);
    this.referee = createReferee(config, log, metrics, this.secrets.keyring, raft);
    this.raft = createRaft(config, {
      ...options,
      referee: this.referee,
      voterState: state,
      storage: store,
      links: this.links,
      installed: (snapshot) => this.compaction.installed(snapshot),
      durable: (seconds) => {
        this.#confirmation.recordPosition();
        metrics.raftFsync.observe(seconds);
      },
    });
    const snapshot = restored.snapshot === null ? undefined : decodeSnapshot(restored.snapshot.state);
    this.compaction = new LogCompaction(snapshot, this.raft, options.compactEvery);
    this.#confirmation = new LogConfirmation({ ...options, raft: this.raft, referee: this.referee, log });
  }

  /** Creates `nodes` and `departure`. They depend on the ClusterNode, which depends on the other parts. */
  attach(node: ClusterNode): void {
    const parts = { node, raft: this.raft, links: this.links };
    this.#nodes = createNodeList(this.#config, parts);
    this.#departure = createDeparture(this.#config, this.#log, parts);
  }

  get #hasVotingRight(): boolean {
    const { state, node } = this.#options;
    return state.counts || (this.#isStarted && node().core.votingRightProblem === undefined);
  }

  get nodes(): NodeList {
    return this.#nodes;
  }

  get departure(): Departure {
    return this.#departure;
  }

  /** Why this node has not started to vote, if that is because its `data_dir` may have been rolled back. */
  get copyRefusal(): Refusal | undefined {
    return this.#confirmation.refusal;
  }

  start(): void {
    if (this.#isStarted) return;
    const { node, state } = this.#options;
    const refusal = this.copyRefusal;
    node().isUnconfirmedCopy = refusal !== undefined;
    if (refusal !== undefined) {
      if (!this.#isStartDue) this.#log.warn(`this node's vote does not count yet: ${refusal.reason}`);
      this.#isStartDue = true;
      void this.#confirmation.askReferee();
      return;
    }
    this.#isStarted = true;
    this.raft.start();
    this.#confirmation.accept();
    this.#setObservers();
    node().startVoting(state);
    if (state.counts) this.referee?.start();
  }

  /** Starts to vote, or changes the voters, if that is due. Called periodically. */
  poll(): void {
    if (this.#isStarted) this.#confirmation.poll();
    else if (this.#isStartDue) this.start();
    if (this.raft.awaitsEntry) this.#options.node().step({ type: 'append-no-op' });
    this.#nodes.poll();
    const { disagreement } = this.#nodes;
    if (disagreement !== undefined) this.#options.failed(new Error(disagreement));
  }

  #setObservers(): void {
    this.raft.setObservers(allNodes(this.#config).map(({ id }) => id));
  }

  /** Applies a reloaded `nodes` list. */
  reloaded(): void {
    for (const { id, peer } of allNodes(this.#config))
      if (id !== this.#config.node && !this.links.peers.includes(id)) this.links.add(id, peer);
    this.#setObservers();
    this.#nodes.reloaded();
    for (const removed of this.links.updatePeers(allNodes(this.#config))) {
      this.#options.node().forget(removed);
      this.#options.metrics.forgetNode(removed);
    }
  }

  async stop(): Promise<void> {
    this.#isStartDue = false;
    await this.referee?.stop();
    await this.raft.stop();
    this.#confirmation.close();
  }
}
