import { CommitReporter } from '../admin/commit-reporter.ts';
import type { ConflictLog } from '../admin/conflicts.ts';
import type { EventLog } from '../admin/events.ts';
import type { Metrics } from '../admin/metrics.ts';
import type { WideScopeLog } from '../admin/wide-scopes.ts';
import type { CatchUp } from '../cluster/catch-up/catch-up.ts';
import { ClientCommits, type CommitObserver } from '../cluster/clients/client-commits.ts';
import { Donor } from '../cluster/donor.ts';
import type { DataObserver, LocalData } from '../cluster/local-data.ts';
import type { LogCompaction } from '../cluster/log-compaction.ts';
import { ClusterNode, type ClusterNodeOptions } from '../cluster/node.ts';
import { formerOutcomesIn } from '../cluster/clients/former-outcomes.ts';
import { Outcomes } from '../cluster/clients/outcomes.ts';
import type { PeerLinks } from '../cluster/links/peer-links.ts';
import type { CloneSender, Replica } from '../cluster/ports.ts';
import { connect } from '../postgres/connect.ts';
import { winnerOf } from '../commit/core/reports.ts';
import { passwordIn, readValue } from '../config/file-text.ts';
import type { Config } from '../config/schema.ts';
import type { RaftNode } from '../consensus/raft-node.ts';
import type { Referee } from '../consensus/referee/referee.ts';
import { APPLICATION_NAME } from '../replication/commit/origins.ts';
import type { LogIndex, NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { Databases } from './databases.ts';
import { needTests } from './need-tests.ts';
import { dataNodes, decisionLog, nodeSettings } from './parts.ts';

export interface NodeParts extends Pick<
  ClusterNodeOptions,
  | 'persistVotingRight'
  | 'nodeList'
  | 'onTurns'
  | 'onHandover'
  | 'onComparison'
  | 'onLogins'
  | 'onCancel'
  | 'onActivity'
  | 'onReport'
  | 'check'
  | 'onStepped'
> {
  /** The index of the last log entry on this node's disk at startup. */
  readonly lastIndex: LogIndex;
  readonly raft: RaftNode;
  readonly compaction: LogCompaction;
  readonly referee: Referee | undefined;
  readonly links: PeerLinks;
  readonly replica: Replica;
  readonly databases: Databases;
  readonly catchUp: CatchUp;
  readonly data: LocalData;
  readonly cloneServer: CloneSender;
  readonly observer: CommitObserver;
  readonly countExclusion: (node: number, reason: string) => void;
  readonly events: EventLog;
  readonly awaitRunningReads: (database: string) => Promise<void>;
  readonly overview: () => object;
  readonly cause: (reason: string) => string;
  readonly log: Logger;
}

interface DataNode {
  readonly node: ClusterNode;
  readonly commits: ClientCommits;
}

/** Creates the ClusterNode of a data node, and the ClientCommits through which its clients commit. */
export function createNode(config: Config, parts: NodeParts): DataNode {
  const { raft, links, replica, data, cloneServer, observer, events, log } = parts;
  const outcomes = createOutcomes(config, parts, () => created);
  const commits = createCommits(config, parts, { node: () => created.node, outcomes, observer });
  const node = new ClusterNode({
    settings: nodeSettings(config, () => created.node.core.logState),
    nodeList: parts.nodeList,
    onTurns: parts.onTurns,
    onHandover: parts.onHandover,
    onComparison: parts.onComparison,
    onLogins: parts.onLogins,
    onCancel: parts.onCancel,
    onActivity: parts.onActivity,
    onReport: parts.onReport,
    check: parts.check,
    test: needTests(config, log),
    onStepped: parts.onStepped,
    lastIndex: parts.lastIndex,
    heartbeatInterval: config.heartbeat.interval,
    persistVotingRight: parts.persistVotingRight,
    log,
    observer: {
      membership: (change) => events.membership(change),
      excluded: parts.countExclusion,
      leader: (leader) => events.leader(leader),
    },
    raft: decisionLog(raft, parts.referee),
    links,
    outcomes,
    data,
    commits,
    donor: new Donor({
      self: config.node,
      replica,
      cloneServer,
      sendBulk: (to, message) => links.sendBulk(to, message),
    }),
  });
  const created: DataNode = { node, commits };
  return created;
}

/** Returns the data nodes that were members and are none now, provided that this node is one. */
export function absentNodes(config: Config, { core: { logState } }: ClusterNode): number[] {
  if (!logState.members.has(config.node)) return [];
  return dataNodes(config)
    .map(({ id }) => id)
    .filter((id) => !logState.members.has(id) && logState.lastEpoch(id) > 0);
}

/** The milliseconds for which `followersBehind` waits, so that the usual lag does not count. */
const FOLLOWER_WAIT = 2000;

/**
 * Returns the followers that may still need the history up to `index`, or all that this node has committed, provided
 * that this node is a member.
 */
export async function followersBehind(
  config: Config,
  node: ClusterNode,
  index = node.core.committed,
): Promise<number[]> {
  if (!node.core.logState.members.has(config.node)) return [];
  const isBehind = (id: NodeId): boolean => {
    const { committed = 0, needed = committed } = node.lastHeartbeatOf(id) ?? {};
    // A follower without data continues where its copy ends.
    return (committed === 0 ? needed : Math.min(committed, needed)) < index;
  };
  const behind = (): number[] => config.followers.map(({ id }) => id).filter(isBehind);
  await node.conditions.until(() => behind().length === 0, FOLLOWER_WAIT);
  return behind();
}

function createCommits(
  config: Config,
  { databases, replica, links, catchUp, awaitRunningReads, overview, cause, log }: NodeParts,
  known: { readonly node: () => ClusterNode; readonly outcomes: Outcomes; readonly observer: CommitObserver },
): ClientCommits {
  const { node, cluster, reads, conflicts, advisoryLocks } = config;
  return new ClientCommits({
    ...known,
    self: node,
    get nodes() {
      return dataNodes(config).map(({ id }) => id);
    },
    cluster: cluster.name,
    get refuseReads() {
      return reads.outsideCluster === 'refuse';
    },
    get readLevel() {
      return reads.level;
    },
    get readTimeout() {
      return reads.waitTimeout;
    },
    get usualLevel() {
      return config.commit.visible === 'everywhere' ? 'remote_apply' : 'on';
    },
    get usesLease() {
      return config.lease.enabled;
    },
    maxRetryWait: conflicts.retryPatience,
    lockConnection:
      advisoryLocks === 'cluster'
        ? (database) => connect(config, databases.nameOf(database), `${APPLICATION_NAME} advisory locks`)
        : undefined,
    nameOf: (database) => databases.nameOf(database),
    replica,
    links,
    catchUp,
    awaitRunningReads,
    overview,
    cause,
    log,
  });
}

function createOutcomes(
  config: Config,
  { raft, links, compaction, log }: NodeParts,
  created: () => DataNode,
): Outcomes {
  return new Outcomes({
    self: config.node,
    log: {
      readIndex: () => raft.readIndex(),
      entries: (from, to) => raft.entries(from, to),
      get firstIndex() {
        return raft.status.firstIndex;
      },
      get leader() {
        return raft.status.leader;
      },
    },
    logger: log,
    awaitsLeader: () => created().node.core.awaitsLeader,
    applied: () => created().node.core.logState.index,
    hasEnded: (node, epoch) => created().node.core.logState.hasEnded(node, epoch),
    isClientPrepared: (gid) => created().node.core.logState.clientPrepared.has(gid),
    followsCompaction: (parts) => compaction.commits.excludes(parts, raft.status.firstIndex),
    former: {
      clusters: config.cluster.supersedes ?? [],
      successor: config.cluster.name,
      recorded: formerOutcomesIn(config.dataDir),
    },
    members: () => created().node.core.logState.members.keys(),
    isInProgress: (gid) => created().commits.isInProgress(gid),
    send: (to, message) => links.send(to, message),
    timeout: config.heartbeat.timeout,
  });
}

export function createReporter(config: Config, log: Logger, raft: RaftNode, databases: Databases): CommitReporter {
  return new CommitReporter({
    config,
    log,
    winnerOf,
    readAuthorization: (file) => readValue('telemetry.authorization_file', file, passwordIn),
    leader: () => raft.status.leader,
    nameOf: (database) => databases.nameOf(database),
  });
}

/** Creates the observer that records commits, conflicts and replays in the metrics, the conflict log and traces. */
export function createObserver(
  metrics: Metrics,
  conflicts: ConflictLog,
  reporter: CommitReporter,
  wideScopes: WideScopeLog,
): CommitObserver & DataObserver {
  return {
    ended: (course, outcome) => reporter.ended(course, outcome),
    finished: (outcome, sqlstate, phases) => {
      metrics.transactions[outcome].inc();
      if (sqlstate !== undefined) metrics.countAbort(sqlstate);
      const { prepare, decode, vote, precommit, commit, total } = metrics.phases;
      if (phases.prepare !== undefined) prepare.observe(phases.prepare);
      if (phases.decode !== undefined) decode.observe(phases.decode);
      if (phases.vote !== undefined) vote.observe(phases.vote);
      if (phases.precommit !== undefined) precommit.observe(phases.precommit);
      if (phases.commit !== undefined) commit.observe(phases.commit);
      total.observe(phases.total);
    },
    conflict: (kind, place) => {
      metrics.conflicts[kind].inc();
      if (place?.table !== undefined) conflicts.add(place.database, place.table);
    },
    lease: {
      waited: (seconds, isHeld) => {
        metrics.leaseWaits.observe(seconds);
        if (!isHeld) metrics.leaseEvents.missed.inc();
      },
      event: (event) => metrics.leaseEvents[event].inc(),
      wide: (scope) => wideScopes.add(scope, performance.now()),
    },
    decided: (transactions) => metrics.groupSize.observe(transactions),
    replayed: (rows, seconds) => {
      metrics.replayRows.inc(rows);
      metrics.phases.replay.observe(seconds);
    },
    headStartReplayed: (rows) => metrics.headStartRows.inc(rows),
    headStartEnded: (outcome) => metrics.headStarts[outcome].inc(),
    bypassed: (database) => metrics.bypassed.inc({ database }),
    checksumFailed: () => metrics.checksumFailures.inc(),
  };
}
