import { diagnose } from '../admin/diagnosis/diagnose.ts';
import type { Finding, FindingCode } from '../admin/diagnosis/finding.ts';
import type { Observations } from '../admin/diagnosis/observations.ts';
import { asParagraph } from '../admin/diagnosis/text.ts';
import type { ClusterStatus, FollowerStatus, Lag, NodeStatus, Readiness, StatusSource } from '../admin/status.ts';
import { describeSlowness } from '../cluster/core/health/report.ts';
import { NO_LEADER } from '../commit/core/reports.ts';
import type { NodeConfig } from '../config/schema.ts';
import { shownSettings } from '../config/shown-settings.ts';

import { dataNodes, othersWithData, witnessesOf } from './parts.ts';
import { BUILD } from '../cluster/build.ts';
import { NodeReports } from '../cluster/node-reports.ts';
import { findDrift, listIn, versionIn } from '../postgres/server-profile.ts';
import type { NodeId } from '../runtime/ids.ts';
import { asFailure, Observer } from './observer.ts';
import { currentConfigFile } from '../runtime/command-text.ts';
import { describeStoredXids, NO_STORED_XIDS } from '../sql/stored-xids.ts';
import type { RoutingStatus } from '../wire/router-messages.ts';
import { CatchUpWatch } from './status/catch-up-watch.ts';
import { Gauges } from './status/gauges.ts';
import { followerStatus, nodeStatus } from './status/node-status.ts';
import type { StatusParts } from './status/status-parts.ts';

/** The maximum number of advisory locks that the status lists. */
const SHOWN_LOCKS = 200;
const SHOWN_ADDRESSES = 50;

/** The findings that are logged when they appear. The causes of the others are logged where they occur. */
const LOGGED: readonly FindingCode[] = [
  'log-lost',
  'wrong-server',
  'wrong-secret',
  'replay-failing',
  'data-dir-missing',
  'data-dir-unusable',
  'data-dir-full',
  'postgres-disk-full',
  'disk-low',
  'archive-failing',
  'proxy-connections',
  'postgres-connections',
  'untested-postgres',
  'postgres-cannot-commit',
  'settings-differ',
  'type-oids-differ',
  'clock-skew',
  'node-slow',
  'link-down',
  'follower-behind',
];
/** The findings that are not sent to peers, because each peer has its own finding about the same problem. */
const UNREPORTED: readonly FindingCode[] = [
  'clock-skew',
  'data-differs',
  'roles-differ',
  'type-oids-differ',
  'wrong-secret',
  'settings-differ',
  'writes-refused',
  'node-slow',
  'link-down',
];

/** Collects the state of this node and its peers, for `/status` and for the gauges in `/metrics`. */
export class NodeStatusSource implements StatusSource {
  readonly reports: NodeReports;
  readonly observer: Observer;
  readonly #parts: StatusParts;
  readonly #startedAt = new Date().toISOString();
  readonly #catchUp: CatchUpWatch;
  #cause: { readonly reason: string; readonly headline: string } | undefined;
  /** The findings at the last sample. */
  #findings: readonly Finding[] = [];

  constructor(parts: StatusParts) {
    this.#parts = parts;
    this.#catchUp = new CatchUpWatch(parts);
    const { config, links, replica, listener, maintenance, databases, serverSettings, log } = parts;
    this.observer = new Observer({ ...parts, server: { isUp: () => replica.isUp, usage: () => databases.usage() } });
    this.reports = new NodeReports({
      describe: () => ({
        version: BUILD.version,
        commit: BUILD.commit,
        startedAt: this.#startedAt,
        // Report a shutdown like maintenance, so that commands on other nodes do not count on this node's vote.
        maintenance: maintenance.drainingSince,
        clients: listener.addresses.slice(0, SHOWN_ADDRESSES),
        retainedWal: Math.max(0, ...replica.retainedWal.values()),
        historyFrom: this.#historyFrom,
        problems: this.#findings
          .filter(({ code, severity }) => severity !== 'notice' && !UNREPORTED.includes(code))
          .filter(({ nodes }) => nodes.includes(config.node))
          .map(({ code, headline }) => ({ code, headline })),
      }),
      readProfile: () =>
        replica.isUp ? databases.profile().then((read) => serverSettings.addProblems(read)) : undefined,
      peers: () => othersWithData(config).filter((id) => links.isUp(id)),
      send: (to, report) => links.send(to, report),
      log,
    });
    parts.metrics.peerMessages = parts.links.traffic.messages;
    const gauges = new Gauges(parts);
    parts.metrics.refresh = () => gauges.set(this.status());
  }

  readiness(): Readiness {
    const { config, commits, maintenance } = this.#parts;
    const reasons = [maintenance.reason, commits.unwritable].filter((reason) => reason !== undefined);
    return {
      node: config.node,
      writable: reasons.length === 0,
      reasons,
      holdsLease: commits.lease.isHeld,
      sessionsCanWrite: commits.isWritable,
      ...(commits.isFollower && {
        notFollowing: [maintenance.reason, commits.outdated].filter((reason) => reason !== undefined),
        sessionsCanRead: commits.isCurrent,
      }),
    };
  }

  routing(): RoutingStatus {
    const { config, commits, node } = this.#parts;
    const isSlow = node.core.health.impairments.some((one) => one.node === config.node && one.slowness !== undefined);
    const { writable, notFollowing } = this.readiness();
    return {
      cluster: config.cluster.name,
      node: config.node,
      isReady: writable && !isSlow,
      isWritable: commits.isWritable,
      holdsLease: commits.lease.isHeld,
      nodes: dataNodes(config).map(({ id, client }) => ({ id, client, isMember: node.core.logState.members.has(id) })),
      followers: config.followers.map(({ id, client }) => ({ id, client })),
      following: notFollowing && {
        isReady: notFollowing.length === 0,
        lag: node.core.following?.lagAt(performance.now()),
      },
    };
  }

  /**
   * Returns how many decided entries this node has yet to commit. Entries that a peer has committed count as decided,
   * even if this node's log does not have them yet. The lag is null without a leader, because this node then receives
   * no decisions. It is also null in maintenance or while PostgreSQL is down, because the node cannot serve readers.
   */
  lag(): Lag {
    const { config, node, raft, replica, maintenance } = this.#parts;
    const { leader, commitIndex } = raft.status;
    const unknown = (reason: string): Lag => ({ node: config.node, lag: null, reason });
    if (maintenance.reason !== undefined) return unknown(maintenance.reason);
    if (!replica.isUp) return unknown('PostgreSQL is down');
    if (leader === null) return unknown(NO_LEADER);
    const elsewhere = dataNodes(config).map(({ id }) => node.lastHeartbeatOf(id)?.committed ?? 0);
    return {
      node: config.node,
      reason: null,
      lag: Math.max(0, commitIndex - node.core.committed, ...elsewhere.map((index) => index - node.core.committed)),
    };
  }

  status(): ClusterStatus {
    const { node, commits, replica, conflicts, jobs } = this.#parts;
    const summary = this.#summary();
    return {
      ...summary,
      nodes: summary.nodes.map((one) => ({
        ...one,
        ...this.#details(one),
        latencies: node.core.health.latenciesOf(one.id as NodeId),
      })),
      followers: this.#followers().map((one) => ({ ...one, ...this.#details(one) })),
      inDoubt: commits.inDoubt(),
      largeTransactions: replica.largeTransactions,
      lease: commits.lease.status,
      conflicts: conflicts.list,
      jobs: jobs.status,
      advisoryLocks: node.core.logState.locks.list(SHOWN_LOCKS),
    };
  }

  /**
   * Returns the headline of the finding that explains why this node refuses writes. Every read on such a node asks for
   * it, so it is cached until the reason changes or the next sample is taken.
   */
  cause(reason: string): string {
    if (this.#cause?.reason !== reason)
      this.#cause = { reason, headline: diagnose(this.#summary()).at(0)?.headline ?? reason };
    return this.#cause.headline;
  }

  /** Returns the status without its long lists, which is cheap enough for every sample. */
  #summary(): ClusterStatus {
    const { config, node, raft, replica, listener } = this.#parts;
    const { role, term, leader, lastIndex, commitIndex } = raft.status;
    const { writable, reasons, notFollowing } = this.readiness();
    const isVoter = notFollowing === undefined;
    return {
      ...BUILD,
      clusterProtocolVersion: node.core.logState.version,
      cluster: config.cluster.name,
      node: config.node,
      writable,
      reasons,
      ...(!isVoter && { notFollowing }),
      role: role === 'leader' ? 'leader' : role === 'follower' ? 'follower' : 'candidate',
      term,
      leader,
      log: { last: lastIndex, committed: commitIndex },
      nodes: dataNodes(config).map((other) => this.#node(other)),
      followers: this.#followers(),
      witnesses: witnessesOf(config, (id) => this.observer.isReachable(id)),
      links: this.#parts.links.protections,
      referee: this.#parts.referee?.status ?? null,
      voters: node.core.logState.voters ?? null,
      voiceless: isVoter ? (node.core.votingRightProblem ?? null) : null,
      voicelessPeers: node.withoutVotingRight,
      unconfirmedCopies: node.unconfirmedCopies.filter((id) => isVoter || id !== config.node),
      insecurePeers: othersWithData(config).filter((id) => node.isInsecure(id)),
      impairments: node.core.health.impairments.map((one) => ({
        ...one,
        figures: one.slowness && describeSlowness(one.slowness),
      })),
      inDoubt: [],
      advisoryLocks: [],
      postgres: {
        state: replica.isUp ? 'up' : 'down',
        version: versionIn(this.reports.profile),
        address: `${config.postgres.host}:${config.postgres.port}`,
      },
      bypasses: this.#parts.bypasses.current,
      secretChange: this.#parts.secrets.nextStep,
      comparison: this.#parts.comparison.status,
      catchUp: this.#catchUp.progress ?? null,
      reclone: this.#parts.recloner.status,
      clients: listener.sessions,
      maintenance: this.#parts.maintenance.since,
      keptOut: this.#parts.maintenance.isKeptOut,
      drain: this.#parts.maintenance.drain,
      startedAt: this.#startedAt,
      configFile: currentConfigFile(),
      observed: this.#observations(),
    };
  }

  #observations(): Observations {
    const { config, commits, replica, listener, catchUp, logRefusal, databases } = this.#parts;
    const { observations } = this.observer;
    const serverFailure = replica.failure && asFailure(replica.failure);
    return {
      ...observations,
      peers: observations.peers.map((peer) => {
        const { problems, historyFrom } = this.reports.of(peer.id as NodeId) ?? {};
        return { ...peer, problems, historyFrom };
      }),
      proxyConnections: { used: listener.sessions, limit: config.session.maxConnections },
      failure: logRefusal === undefined ? serverFailure : { code: logRefusal.code, message: logRefusal.reason },
      unreadyDatabases: [...replica.unready].map(([key, reason]) => ({ database: databases.nameOf(key), reason })),
      storedXids: replica.databases.flatMap((key) =>
        describeStoredXids(replica.lastKnown(key)?.safety.storedXids ?? NO_STORED_XIDS).map(
          (object) => `${object} in ${databases.nameOf(key)}`,
        ),
      ),
      catchUpStall: this.#catchUp.stall,
      maxReplayDelayMs: commits.isFollower ? config.follower.maxReplayDelay : undefined,
      replayFailure: catchUp.replayFailure,
      isHistoryLost: catchUp.lostHistory !== undefined,
      historyFrom: this.#historyFrom,
    };
  }

  /** The replica's value is infinite while it has no databases, which a report must not contain. */
  get #historyFrom(): number {
    const { from } = this.#parts.replica.history;
    return Number.isSafeInteger(from) ? from : 0;
  }

  /** Returns the data for the cluster views in PostgreSQL; see catalog/sql/monitoring/cluster-views.sql. */
  overview(): object {
    const { config, raft, conflicts, events, commits } = this.#parts;
    const { leader } = raft.status;
    const nodes = dataNodes(config).map((other) => ({ ...this.#node(other), leads: other.id === leader }));
    const lease = commits.lease.status;
    const followers = this.#followers();
    return { nodes, followers, lease, conflicts: conflicts.list, events: events.list, settings: shownSettings(config) };
  }

  lags(): readonly Pick<NodeStatus, 'id' | 'lag'>[] {
    const { config, raft } = this.#parts;
    return [...dataNodes(config).map((other) => this.#node(other)), ...this.#followers()].map(
      ({ id, reachable, lag }) => ({ id, lag: reachable && raft.status.leader !== null ? lag : null }),
    );
  }

  #details({ id, reachable }: Pick<NodeStatus, 'id' | 'reachable'>): Pick<NodeStatus, 'protocolVersion' | 'report'> {
    const { config, node } = this.#parts;
    return {
      protocolVersion: id === config.node ? BUILD.protocolVersion : node.lastHeartbeatOf(id as NodeId)?.version,
      report: reachable ? this.#report(id as NodeId) : undefined,
    };
  }

  #report(id: NodeId): NodeStatus['report'] {
    const { own } = this.reports;
    const report = id === this.#parts.config.node ? own : this.reports.of(id);
    if (report === undefined) return undefined;
    const { version, commit, startedAt, maintenance, clients, retainedWal, profile } = report;
    return {
      version,
      commit,
      startedAt,
      maintenance,
      retainedWal,
      postgresVersion: versionIn(profile),
      clients: clients.map(([address, sessions]) => ({ address, sessions })),
      drift: findDrift(own.profile, profile),
      pendingRestart: listIn(profile, 'pending restart'),
      restartObstacles: listIn(profile, 'restart obstacles'),
      refusedSettings: listIn(profile, 'refused settings'),
    };
  }

  #node(entry: NodeConfig): NodeStatus {
    return nodeStatus(entry, this.#parts, this.observer);
  }

  #followers(): FollowerStatus[] {
    const { config, maintenance } = this.#parts;
    return config.followers.map((entry) => {
      const status = followerStatus(entry, this.#parts, this.observer);
      const draining = entry.id === config.node ? maintenance.drainingSince : this.reports.of(entry.id)?.maintenance;
      return { ...status, ready: status.ready && (draining ?? null) === null };
    });
  }

  /** Polls the state that changes without an event: writability, catch-up and findings. Called periodically. */
  sample(): void {
    this.#parts.events.writable(this.readiness().reasons);
    this.#catchUp.sample();
    this.#cause = undefined;
    const known = new Set(this.#findings.map(({ headline }) => headline));
    this.#findings = diagnose(this.#summary());
    for (const one of this.#findings)
      if (LOGGED.includes(one.code) && !known.has(one.headline))
        this.#parts.log.warn({ finding: one.code }, asParagraph(one));
  }
}
