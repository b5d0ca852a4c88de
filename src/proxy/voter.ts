import type { Metrics } from '../admin/metrics.ts';
import type { Departure } from '../cluster/departure.ts';
import { LogCompaction } from '../cluster/log-compaction.ts';
import type { NodeList } from '../cluster/node-list.ts';
import type { ClusterNode } from '../cluster/node.ts';
import type { PeerLinks } from '../cluster/links/peer-links.ts';
import type { SecretChange } from '../cluster/secrets/secret-change.ts';
import type { PeerLogs } from '../cluster/identity/peer-logs.ts';
import type { Config } from '../config/schema.ts';
import { decodeSnapshot } from '../commit/log-codec.ts';
import type { VoterState } from '../consensus/core/voting-right.ts';
import type { LogStore } from '../consensus/log-store.ts';
import type { RaftNode } from '../consensus/raft-node.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { Referee } from '../consensus/referee/referee.ts';
import {
  createDeparture,
  createLinks,
  createNodeList,
  createRaft,
  createReferee,
  createSecretChange,
  startingVoters,
  type LinkParts,
  type RaftParts,
} from './parts.ts';

interface VoterOptions
  extends Pick<LinkParts, 'peerLogs' | 'node' | 'onLogRegressed'>, Pick<RaftParts, 'restored' | 'failed' | 'late'> {
  readonly store: LogStore;
  readonly state: VoterState;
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
  readonly #voters: readonly NodeId[];
  #nodes!: NodeList;
  #departure!: Departure;
  #isStarted = false;

  constructor(config: Config, log: Logger, options: VoterOptions) {
    const { restored, store, state, metrics } = options;
    const raft = (): RaftNode => this.raft;
    this.#config = config;
    this.#log = log;
    this.#options = options;
    this.peerLogs = options.peerLogs;
    this.secrets = createSecretChange(config, log, { ...options, links: () => this.links });
    this.links = createLinks(config, log, { ...options, secrets: this.secrets, raft, ownLog: state.name });
    this.referee = createReferee(config, log, metrics, this.secrets.keyring, raft);
    this.#voters = startingVoters(config, state, restored);
    this.raft = createRaft(config, {
      ...options,
      voters: this.#voters,
      referee: this.referee,
      voterState: state,
      storage: store,
      links: this.links,
      installed: (snapshot) => this.compaction.installed(snapshot),
      durable: (seconds) => metrics.raftFsync.observe(seconds),
    });
    const snapshot = restored.snapshot === null ? undefined : decodeSnapshot(restored.snapshot.state);
    this.compaction = new LogCompaction(snapshot, this.raft, options.compactEvery);
  }

  /** Creates `nodes` and `departure`. They depend on the ClusterNode, which depends on the other parts. */
  attach(node: ClusterNode): void {
    const parts = { voters: this.#voters, node, raft: this.raft, links: this.links };
    this.#nodes = createNodeList(this.#config, this.#log, parts);
    this.#departure = createDeparture(this.#config, this.#log, parts);
  }

  get nodes(): NodeList {
    return this.#nodes;
  }

  get departure(): Departure {
    return this.#departure;
  }

  start(): void {
    if (this.#isStarted) return;
    this.#isStarted = true;
    const { node, state } = this.#options;
    this.raft.start();
    node().startVoting(state);
    if (state.counts) this.referee?.start();
  }

  /** Applies a reloaded `nodes` list. */
  reloaded(): void {
    this.#nodes.reloaded();
    for (const removed of this.links.updatePeers(this.#config.nodes)) {
      this.#options.node().forget(removed);
      this.#options.metrics.forgetNode(removed);
    }
  }

  async stop(): Promise<void> {
    await this.referee?.stop();
    await this.raft.stop();
  }
}
