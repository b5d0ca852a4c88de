import { Departure } from '../cluster/departure.ts';
import type { ClusterNode, DecisionLog } from '../cluster/node.ts';
import type { NodeSettings } from '../cluster/core/types.ts';
import { LINK_TLS, type LinkTlsOptions } from '../cluster/links/link-tls.ts';
import { NodeList } from '../cluster/core/node-list.ts';
import { PeerLinks } from '../cluster/links/peer-links.ts';
import { recordStart } from '../cluster/identity/log-starts.ts';
import type { PeerLogs, PresentedLog } from '../cluster/identity/peer-logs.ts';
import { Keyring } from '../cluster/secrets/keyring.ts';
import { SecretChange } from '../cluster/secrets/secret-change.ts';
import { initialVoters, VOTER_CODEC } from '../cluster/stored-voters.ts';
import type { LogState } from '../commit/core/log-state.ts';
import { encodeCommand } from '../commit/log-codec.ts';
import { ClusterSettings } from '../config/cluster-settings.ts';
import { allNodes, isFollower, isWitness, type Config, type NodeConfig } from '../config/schema.ts';
import { certificateName, peerTlsFiles } from '../config/tls.ts';
import type { Snapshot } from '../consensus/core/entries.ts';
import { DEFAULT_LIMITS, type Restored } from '../consensus/core/types.ts';
import type { VoterState } from '../consensus/core/voting-right.ts';
import type { LogStore } from '../consensus/log-store.ts';
import { RaftNode } from '../consensus/raft-node.ts';
import { Referee } from '../consensus/referee/referee.ts';
import type { Metrics } from '../admin/metrics.ts';
import type { ClusterStatus } from '../admin/status.ts';
import { faultPoint } from '../runtime/fault-points.ts';
import { REFEREE, type LogIndex, type NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { TlsFiles } from '../runtime/tls-files.ts';

/** The minimum election timeout, in ticks of Raft's timer. */
const ELECTION_TICKS = 10;

/** The nodes that can be members: all but witnesses and followers. */
export function dataNodes({ nodes }: Pick<Config, 'nodes'>): readonly NodeConfig[] {
  return nodes.filter(({ witness }) => !witness);
}

/** Returns the IDs of the other data nodes in the current configuration. */
export const otherNodes = (config: Pick<Config, 'node' | 'nodes'>): readonly NodeId[] =>
  dataNodes(config)
    .map(({ id }) => id)
    .filter((id) => id !== config.node);

/** Returns the IDs of the other nodes that have data, including the followers. */
export const othersWithData = (config: Pick<Config, 'node' | 'nodes' | 'followers'>): readonly NodeId[] =>
  otherNodes({ node: config.node, nodes: allNodes(config) });

/** Returns the witnesses and whether each is reachable, for `/status`. */
export function witnessesOf(
  { node, nodes }: Pick<Config, 'node' | 'nodes'>,
  isUp: (id: NodeId) => boolean,
): NonNullable<ClusterStatus['witnesses']> {
  return nodes.filter(({ witness }) => witness).map(({ id }) => ({ id, reachable: id === node || isUp(id) }));
}

/** Returns the address at which applications connect to this node, for use in error hints. */
export function ownClientAddress(config: Pick<Config, 'node' | 'nodes' | 'followers' | 'listen'>): string {
  const { host, port } = allNodes(config).find(({ id }) => id === config.node)?.client ?? config.listen;
  return ['0.0.0.0', '::', '*'].includes(host) ? `port ${port} of this machine` : `${host}:${port}`;
}

/** Returns the settings for NodeCore. The node lists are getters, so that they follow configuration reloads. */
export function nodeSettings(config: Config, logState: () => LogState): NodeSettings {
  const { node, heartbeat, member, commit } = config;
  return {
    self: node,
    get nodes() {
      return dataNodes(config).map(({ id }) => id);
    },
    get voters() {
      return config.nodes.map(({ id }) => id);
    },
    get followers() {
      return config.followers.map(({ id }) => id);
    },
    follower: isFollower(config) ? config.follower : undefined,
    get minimumMembers() {
      return minimumMembers(this.nodes, logState());
    },
    get heartbeatTimeout() {
      return heartbeat.timeout;
    },
    file: ClusterSettings.of(config),
    voteTimeout: member.voteTimeout,
    decisionTimeout: commit.decisionTimeout,
    resendAfter: 500,
    lease: config.lease,
    get followWriter() {
      return config.election.followWriter;
    },
    get health() {
      return config.member;
    },
  };
}

/**
 * Returns how many members a commit requires: a majority of the data nodes, so that an acknowledged commit is on a
 * majority of disks. There are two exceptions:
 *
 * - With two nodes, one member suffices. Otherwise the third vote of a witness or referee would be useless.
 * - A node that is neither a voter nor a member is not counted. It is still copying data, or has been removed.
 */
export function minimumMembers(nodes: readonly NodeId[], logState: Pick<LogState, 'voters' | 'members'>): number {
  const { voters = nodes, members } = logState;
  const count = nodes.filter((node) => voters.includes(node) || members.has(node)).length;
  return count <= 2 ? 1 : Math.floor(count / 2) + 1;
}

/** `node` and `links` are functions because both objects depend on the result, and are created after it. */
export function createSecretChange(
  config: Config,
  log: Logger,
  parts: { readonly node: () => ClusterNode; readonly links: () => PeerLinks; readonly onSigningChanged?: () => void },
): SecretChange {
  const { node, links, onSigningChanged } = parts;
  return new SecretChange({
    self: config.node,
    keyring: new Keyring(config.dataDir, config.cluster.secret),
    peers: () => links().peers,
    followers: () => config.followers.map(({ id }) => id),
    hasReferee: config.referee !== undefined,
    clock: () => node().clock.next(),
    send: (to, message) => links().send(to, message),
    onSigningChanged: () => onSigningChanged?.(),
    log,
  });
}

export interface LinkParts {
  readonly secrets: SecretChange;
  readonly peerLogs: PeerLogs;
  /** `node` and `raft` are functions because both objects depend on the links, and are created after them. */
  readonly node: () => ClusterNode;
  readonly raft: () => RaftNode;
  /** The name of this node's decision log. */
  readonly ownLog: string;
  readonly restored: Restored;
  /**
   * Called when a peer reports that this node's log once reached index `had`, although it now ends earlier. This means
   * that the log was restored from an older copy.
   */
  readonly onLogRegressed: (had: LogIndex, reason: string) => void;
  readonly onLogConfirmed: (peer: NodeId, log: PresentedLog) => void;
}

/** Returns the TLS settings for the peer port. `report` is called if changed certificate files are unusable. */
export function linkTls(config: Config, report: (problem: string) => void): LinkTlsOptions | undefined {
  const { peerTls } = config;
  if (peerTls === undefined) return undefined;
  return {
    isRequired: peerTls.mode === 'require',
    files: new TlsFiles(peerTlsFiles(peerTls), LINK_TLS, report),
    nameOf: (id) => {
      const node = allNodes(config).find((one) => one.id === id);
      return node === undefined ? '' : certificateName(node);
    },
  };
}

export function createLinks(config: Config, log: Logger, parts: LinkParts): PeerLinks {
  const { secrets, peerLogs, node, raft, ownLog, onLogRegressed } = parts;
  const starts = recordStart(config.dataDir, lastIndexOf(parts.restored), log);
  const { cluster, peerListen, keepalive, heartbeat } = config;
  const links = new PeerLinks({
    self: config.node,
    cluster: cluster.name,
    supersedes: cluster.supersedes,
    secrets: secrets.links,
    listen: peerListen,
    peers: new Map(allNodes(config).map(({ id, peer }) => [id, peer])),
    keepalive,
    tls: linkTls(config, (problem) => log.error(problem)),
    get silence() {
      return heartbeat.timeout * 2;
    },
    log,
    peerLogs,
    ownLog: () => ({ name: ownLog, last: raft().status.durableIndex, starts, position: raft().position }),
    version: () => node().core.logState.version,
    onWentBack: onLogRegressed,
    onLogConfirmed: parts.onLogConfirmed,
    onMessage: (from, message) => {
      // Ignore Raft messages from a peer that this node cannot answer. A leader that gets no answers stops sending
      // entries, but still sends heartbeats. If this node accepted those heartbeats, it would believe that it has a
      // leader, but would never receive the entry that excludes it. It would thus keep accepting writes.
      if (message.t === 'raft' && !links.isUp(from)) return;
      if (message.t === 'secrets') return secrets.receive(from, message);
      if (message.t === 'beat') secrets.publish();
      if (message.t === 'beat') peerLogs.onHeartbeat(from, message.decided, message.votes);
      node().onMessage(from, message);
    },
    onBulk: (from, message) => node().onBulk(from, message),
    onUp: (peer) => {
      // The report goes first, because the peer may need it to verify this node's transactions.
      secrets.publish();
      node().onLinkUp(peer);
    },
    onStopped: (peer) => {
      raft().stopped(peer);
      node().step({ type: 'peer-stopped', peer });
    },
    onDown: (peer) => {
      // Do not warn if this node or the peer is still joining. The link is then expected to break, because a new node
      // restarts to install its copy of the data.
      const { members } = node().core.logState;
      log[members.has(peer) && (members.has(config.node) || isWitness(config)) ? 'warn' : 'info'](
        { peer },
        'peer link down',
      );
      node().onLinkDown(peer);
    },
  });
  return links;
}

export interface RaftParts {
  readonly restored: Restored;
  readonly voterState: VoterState;
  readonly storage: LogStore;
  readonly links: PeerLinks;
  readonly node: () => ClusterNode;
  /** Called when a snapshot from the leader has replaced the log up to the snapshot's index. */
  readonly installed: (snapshot: Snapshot) => void;
  /** Called after each append to the log, with the seconds that the write took to become durable. */
  readonly durable: (seconds: number) => void;
  /** Called with the number of milliseconds by which Raft's timer fired late. */
  readonly late?: (milliseconds: number) => void;
  readonly failed: (error: Error) => void;
  /** The Redis server that casts the third vote in a two-node cluster, if configured. */
  readonly referee?: Referee | undefined;
}

export function createRaft(config: Config, parts: RaftParts): RaftNode {
  const { restored, voterState, storage, links, node, installed, durable, late, failed, referee } = parts;
  return new RaftNode({
    config: {
      ...DEFAULT_LIMITS,
      id: config.node,
      voters: initialVoters(config, voterState, restored),
      voterCodec: VOTER_CODEC,
      observers: allNodes(config).map(({ id }) => id),
      electionTicks: ELECTION_TICKS,
      heartbeatTicks: 2,
      // This is less than half of ELECTION_TICKS, so one delayed heartbeat does not make a follower start an election.
      idleHeartbeatTicks: 4,
      seed: (Date.now() ^ process.pid) >>> 0,
      retainEntries: config.raft.retainEntries,
      learner: voterState.counts && !isFollower(config) ? undefined : voterState.name,
    },
    restored,
    clock: { tick: config.election.timeout / ELECTION_TICKS, ...(late && { late }) },
    storage: {
      append: async (request) => {
        const begun = performance.now();
        await storage.append(request);
        if (request.entries.length > 0) faultPoint('leader.entry.durable');
        durable((performance.now() - begun) / 1000);
        const last = request.entries.at(-1);
        if (last !== undefined) referee?.stored(last);
      },
      compact: (snapshot) => storage.compact(snapshot),
      close: () => storage.close(),
    },
    send: (to, message) => {
      if (to === REFEREE) referee?.send(message);
      else links.send(to, { t: 'raft', m: message });
    },
    handlers: {
      install: (snapshot) => {
        installed(snapshot);
        node().onInstall(snapshot);
      },
      committed: (entries) => node().onEntries(entries),
      leadership: (leadership) => node().onLeadership(leadership),
      failed,
    },
  });
}

/** Adapts the Raft node and the referee to the DecisionLog interface that ClusterNode uses. */
export function decisionLog(raft: RaftNode, referee?: Referee): DecisionLog {
  return {
    propose: (payload, term) => {
      const answer = raft.propose(payload, term);
      return answer.accepted ? answer.index : undefined;
    },
    receive: (from, message) => {
      referee?.onPeerMessage(message);
      raft.receive(from, message);
    },
    get decided() {
      return raft.status.deliveredIndex;
    },
    readIndex: () => raft.readIndex(),
    transferLeadership: (to) => raft.transferLeadership(to),
    grantVotingRight: () => {
      raft.grantVotingRight();
      // Contact the referee only once this node has its voting right. The node reports the end of its log to the
      // referee, and without that right the log might lack entries that the node once acknowledged.
      referee?.start();
    },
  };
}

export function createDeparture(
  config: Config,
  log: Logger,
  { node, raft, links }: { readonly node: ClusterNode; readonly raft: RaftNode; readonly links: PeerLinks },
): Departure {
  return new Departure({
    node,
    raft,
    log,
    isUp: (id) => links.isUp(id),
    get others() {
      return otherNodes(config);
    },
    heartbeatTimeout: config.heartbeat.timeout,
    electionTimeout: config.election.timeout,
  });
}

/**
 * Creates the referee, if one is configured. `raft` is a function because the Raft node depends on the referee, and is
 * created after it.
 */
export function createReferee(
  config: Config,
  log: Logger,
  metrics: Metrics,
  keyring: Keyring,
  raft: () => RaftNode,
): Referee | undefined {
  const { node, referee, election, cluster } = config;
  const other = config.nodes.find(({ id }) => id !== node);
  if (referee === undefined || other === undefined || isFollower(config)) return undefined;
  return new Referee({
    self: node,
    other: other.id,
    cluster: { name: cluster.name, secrets: () => [keyring.signing, ...keyring.known] },
    server: referee,
    log,
    directory: config.dataDir,
    electionTimeout: election.timeout,
    position: () => raft().status,
    receive: (message) => raft().receive(REFEREE, message),
    answered: (seconds) => metrics.refereeSeconds.observe(seconds),
  });
}

export function createNodeList(
  config: Config,
  { node, raft, links }: { readonly node: ClusterNode; readonly raft: RaftNode; readonly links: PeerLinks },
): NodeList {
  return new NodeList({
    self: config.node,
    isFollower: isFollower(config),
    raft,
    configured: () => config.nodes.map(({ id }) => id),
    isWitness: (id) => !dataNodes(config).some((one) => one.id === id),
    hasReferee: config.referee !== undefined,
    hasVotingRight: () => node.hasVotingRight,
    lastHeartbeatOf: (id) => node.lastHeartbeatOf(id),
    isUp: (id) => links.isUp(id),
    logState: () => node.core.logState,
    propose: (voters) => node.step({ type: 'change-voters', voters }),
    continueAlone: () => raft.continueAlone(encodeCommand({ type: 'voters', voters: [config.node] })),
  });
}

export function lastIndexOf({ entries, snapshot }: Restored): LogIndex {
  return entries.at(-1)?.index ?? snapshot?.index ?? (0 as LogIndex);
}
