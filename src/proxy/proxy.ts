import { join } from 'node:path';
import { ConflictLog } from '../admin/conflicts.ts';
import { EventLog } from '../admin/events.ts';
import { AdminServer } from '../admin/http.ts';
import { Metrics } from '../admin/metrics.ts';
import { WideScopeLog } from '../admin/wide-scopes.ts';
import { BypassRecord } from '../cluster/bypass-record.ts';
import type { EarlyWrites } from '../cluster/early-writes.ts';
import { CatchUp } from '../cluster/catch-up/catch-up.ts';
import type { ClientCommits } from '../cluster/clients/client-commits.ts';
import { connect } from '../postgres/connect.ts';
import { CloneClient } from '../reclone/clone-client.ts';
import type { Departure } from '../cluster/departure.ts';
import type { CloneServer } from '../reclone/clone-server.ts';
import type { Recloner } from '../reclone/recloner.ts';
import { HistoryClient } from '../cluster/catch-up/history-client.ts';
import { OUTDATED, type Refusal } from '../cluster/identity/identity.ts';
import { LocalData, type LocalDataOptions } from '../cluster/local-data.ts';
import { LogCompaction } from '../cluster/log-compaction.ts';
import { NodeIdentity } from '../cluster/identity/node-identity.ts';
import type { NodeList } from '../cluster/node-list.ts';
import type { ClusterNode } from '../cluster/node.ts';
import type { PeerLinks } from '../cluster/links/peer-links.ts';
import type { SecretChange } from '../cluster/secrets/secret-change.ts';
import { PeerLogs } from '../cluster/identity/peer-logs.ts';
import type { Config } from '../config/schema.ts';
import { decodeSnapshot } from '../commit/log-codec.ts';
import { parseGid } from '../commit/gid.ts';
import type { VoterState } from '../consensus/core/voting-right.ts';
import { LogStore } from '../consensus/log-store.ts';
import type { RaftNode } from '../consensus/raft-node.ts';
import type { ReplicaEvents } from '../replication/events.ts';
import { LocalReplica } from '../replication/local-replica.ts';
import { APPLICATION_NAME } from '../replication/commit/origins.ts';
import { TransactionSpool } from '../replication/decode/spool.ts';
import { armFaultPoints } from '../runtime/fault-points.ts';
import { ZERO_LSN, type LogIndex, type NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { HbaAccessCheck } from '../session/access/access-check.ts';
import type { ConflictVictim, VictimRegistry } from '../ports/conflicts.ts';
import type { JobCenter } from '../jobs/job-center.ts';
import type { Listener } from '../session/frontend/listener.ts';
import { loadParser } from '../sql/text/parser.ts';
import type { Subscriptions } from '../subscriptions/subscriptions.ts';
import { WorkerPool } from '../workers/pool.ts';
import type { Referee } from '../consensus/referee/referee.ts';
import { createClientListener } from './client-listener.ts';
import { createComparison, type ComparisonParts } from './comparison-parts.ts';
import { createActivity, type ActivityParts } from './activity-parts.ts';
import { createAccessCheck } from './access-check.ts';
import { readTls } from './listener-settings.ts';
import {
  createDeparture,
  createLinks,
  createNodeList,
  createRaft,
  createReferee,
  createSecretChange,
  dataNodes,
  lastIndexOf,
  otherNodes,
  ownClientAddress,
  startingVoters,
} from './parts.ts';
import { createJobs, createSubscriptions, localServer, victimRegistry } from './job-parts.ts';
import { MEASURE_EVERY } from './observer.ts';
import { Mailboxes } from './mailboxes.ts';
import { Maintenance } from './operations/maintenance.ts';
import { createNode, createObserver, createReporter } from './node-parts.ts';
import { createCloneServer, createEarlyWrites, createRecloner, serveStandbys } from './reclone-parts.ts';
import { serveRepairs } from './repair-parts.ts';
import { ResourceChecks } from './resource-checks.ts';
import { adminSettings } from './admin-settings.ts';
import { ServerAdmission } from './admission.ts';
import { Databases } from './databases.ts';
import { findSharedObjects } from './shared-objects.ts';
import type { SequenceKeeper } from '../sequences/sequence-keeper.ts';
import type { SequenceOrder } from '../sequences/sequence-order.ts';
import { Services } from './services.ts';
import type { Supervisor } from './supervisor.ts';
import { NodeStatusSource } from './status-source.ts';
import { createSequences } from './sequence-parts.ts';

/** How long clients' open transactions may take to finish when the proxy stops, in milliseconds. */
const DRAIN_TIMEOUT = 5000;

/**
 * The composition root of a running proxy. It creates every part, and connects the parts to each other and to real I/O.
 */
export class Proxy {
  readonly secrets: SecretChange;
  readonly #config: Config;
  readonly #node: ClusterNode;
  readonly #nodes: NodeList;
  readonly #commits: ClientCommits;
  readonly #raft: RaftNode;
  readonly #referee: Referee | undefined;
  readonly #links: PeerLinks;
  readonly #admission: ServerAdmission;
  readonly #replica: LocalReplica;
  readonly #databases: Databases;
  readonly #catchUp: CatchUp;
  readonly #cloneServer: CloneServer;
  readonly #recloner: Recloner;
  readonly #bypasses: BypassRecord;
  readonly #earlyWrites: EarlyWrites;
  readonly #accessCheck: HbaAccessCheck;
  readonly #maintenance: Maintenance;
  readonly #listener: Listener;
  readonly #jobs: JobCenter;
  readonly #subscriptions: Subscriptions;
  readonly #admin: AdminServer;
  readonly #status: NodeStatusSource;
  readonly #compaction: LogCompaction;
  readonly #metrics: Metrics;
  readonly #events: EventLog;
  readonly #sequences: SequenceKeeper;
  readonly #sequenceOrder: SequenceOrder;
  readonly #comparing: ComparisonParts;
  readonly #sessions: ActivityParts;
  readonly #identity: NodeIdentity;
  readonly #peerLogs: PeerLogs;
  readonly #voterState: VoterState;
  readonly #log: Logger;
  /** The reason why the decision log on disk must not be used, if any. */
  readonly #logRefusal: Refusal | undefined;
  readonly #departure: Departure;
  readonly #services = new Services();
  readonly #signingSecret = (): string => this.secrets.keyring.signing;
  #voting = false;

  /**
   * Opens the decision log, the identity file and the spool in `data_dir`, and builds the proxy without starting it.
   */
  static async create(config: Config, log: Logger, supervisor: Supervisor): Promise<Proxy> {
    // Loading the SQL parser takes a moment. Do it first, so that the client port is open by the time that the rest of
    // the proxy is visibly running.
    await loadParser();
    const { store, restored, isNew } = await LogStore.open(join(config.dataDir, 'raft'), {
      segmentBytes: config.raft.segmentSize,
    });
    const identity = new NodeIdentity(config.dataDir, config.cluster.name, config.node);
    const spool = await TransactionSpool.open({
      directory: join(config.dataDir, 'spool'),
      inline: config.spool.inline,
      memory: config.spool.memory,
    });
    return new Proxy(config, log, supervisor, { store, restored, isNew, spool, identity });
  }

  private constructor(
    config: Config,
    log: Logger,
    { failed, restart, invitations }: Supervisor,
    disk: { spool: TransactionSpool; identity: NodeIdentity } & Awaited<ReturnType<typeof LogStore.open>>,
  ) {
    this.#config = config;
    armFaultPoints(config.node);
    this.#metrics = new Metrics();
    this.#events = new EventLog(config.node);
    const victims = new Map<number, ConflictVictim>();
    const { restored, store, spool, isNew } = disk;
    this.#log = log;
    this.#identity = disk.identity;
    this.#bypasses = new BypassRecord(config.dataDir, log);
    this.#logRefusal = this.#identity.logRefusal(lastIndexOf(restored), isNew);
    this.#voterState = this.#identity.voterState(restored);
    this.#peerLogs = new PeerLogs(this.#identity.peers);
    this.secrets = createSecretChange(config, log, {
      node: () => this.#node,
      links: () => this.#links,
      onSigningChanged: () => this.#workers?.renewSettings(),
    });
    this.#links = createLinks(config, log, {
      secrets: this.secrets,
      peerLogs: this.#peerLogs,
      node: () => this.#node,
      raft: () => this.#raft,
      ownLog: this.#voterState.name,
      onLogRegressed: (had, reason) => void this.#onLogRegressed(had, reason, restart),
    });
    this.#referee = createReferee(config, log, this.#metrics, this.secrets.keyring, () => this.#raft);
    const voters = startingVoters(config, this.#voterState, restored);
    this.#raft = createRaft(config, {
      voters,
      referee: this.#referee,
      restored,
      voterState: this.#voterState,
      storage: store,
      links: this.#links,
      node: () => this.#node,
      failed,
      installed: (snapshot) => this.#compaction.installed(snapshot),
      durable: (seconds) => this.#metrics.raftFsync.observe(seconds),
      late: (milliseconds) => this.#metrics.observeEventLoopLag(milliseconds),
    });
    this.#compaction = new LogCompaction(
      restored.snapshot === null ? undefined : decodeSnapshot(restored.snapshot.state),
      this.#raft,
      config.raft.retainEntries,
    );
    const history = this.#createHistoryClient();
    this.#databases = new Databases({
      config,
      log,
      isDroppedElsewhere: (database) => history.isDropped(database, this.#node.core.committed),
      replica: () => this.#replica,
      clientPrepared: () => this.#node.core.logState.clientPrepared.list(),
      connectedParts: () => [this.#subscriptions, this.#jobs, this.#sequences],
      dropped: (key) => {
        const parts = [
          history,
          data,
          conflicts,
          this.#catchUp,
          this.#sequenceOrder,
          this.#sequences,
          commits.advisoryLocks,
        ];
        for (const part of parts) part?.forgetDatabase(key);
        this.#workers?.changed();
      },
    });
    this.#admission = new ServerAdmission(config, {
      identity: this.#identity,
      logRefusal: this.#logRefusal,
      lastIndex: () => this.#raft.status.durableIndex,
      onChecked: () => this.#startVoting(),
    });
    this.#catchUp = this.#createCatchUp(log, history, spool, restart);
    const cloneClient = new CloneClient((to, message) => this.#links.send(to, message));
    const conflicts = new ConflictLog((key) => this.#databases.nameOf(key));
    const reporter = createReporter(config, log, this.#raft, this.#databases);
    const wideScopes = new WideScopeLog(this.#metrics, log, (database) => this.#databases.nameOf(database));
    const observer = createObserver(this.#metrics, conflicts, reporter, wideScopes);
    this.#earlyWrites = createEarlyWrites(config, log, { node: () => this.#node, data: () => data });
    const data = this.#createLocalData({ history, cloneClient, observer });
    this.#replica = this.#createReplica(spool, victims, data);
    this.#cloneServer = createCloneServer(config, this.#replica, this.#databases, this.#earlyWrites);
    serveStandbys(config, this.#links.commands, this.#earlyWrites);
    const checks = new ResourceChecks({
      config,
      log,
      isServerUp: () => this.#replica.isUp,
      peerBytes: () => this.#links.traffic.sent + this.#links.traffic.received,
    });
    const { node, commits } = createNode(config, {
      check: (resource) => checks.run(resource),
      lastIndex: lastIndexOf(restored),
      raft: this.#raft,
      compaction: this.#compaction,
      referee: this.#referee,
      links: this.#links,
      replica: this.#replica,
      databases: this.#databases,
      catchUp: this.#catchUp,
      data,
      cloneServer: this.#cloneServer,
      observer,
      events: this.#events,
      log,
      overview: () => this.#status.overview(),
      cause: (reason) => this.#status.cause(reason),
      persistVotingRight: (founders) => this.#identity.persistVotingRight(founders),
      mayGrantVotingRight: (id) => this.#nodes.mayGrantVotingRight(id),
      countedVoters: () => this.#nodes.voters,
      onHandover: (from, message) => void this.#sequenceOrder.onMessage(from, message),
      onComparison: (from, message) => void this.#comparing.digests.onMessage(from, message),
      onCancel: (from, message) => void this.#sessions.cancels.onMessage(from, message),
      onActivity: (from, message) => void this.#sessions.activity.onMessage(from, message),
      onReport: (from, report) => this.#status.reports.receive(from, report),
    });
    this.#services.add(reporter);
    this.#services.add(checks);
    this.#node = node;
    this.#nodes = createNodeList(config, log, { voters, node, raft: this.#raft, links: this.#links });
    this.#commits = commits;
    this.#recloner = createRecloner(config, {
      node: this.#node,
      raft: this.#raft,
      links: this.#links,
      catchUp: this.#catchUp,
      log,
      replica: this.#replica,
      bypasses: this.#bypasses,
      client: cloneClient,
      complete: () => restart("a copy of another node's data replaces this node's data"),
    });
    const registry = victimRegistry(victims);
    const jobParts = { node, commits, registry, databases: this.#databases, log };
    this.#jobs = createJobs(config, jobParts, this.#signingSecret);
    const dataParts = { ...jobParts, links: this.#links, replica: this.#replica, metrics: this.#metrics };
    [this.#sequences, this.#sequenceOrder] = createSequences(config, dataParts, this.#signingSecret);
    this.#subscriptions = createSubscriptions(config, { ...jobParts, jobs: this.#jobs, sequences: this.#sequences });
    this.#comparing = createComparison(config, dataParts);
    const { comparison } = this.#comparing;
    serveRepairs(config, { ...dataParts, recloner: this.#recloner, bypasses: this.#bypasses, comparison });
    this.#sessions = createActivity(config, dataParts, (pid, key) => this.#listener.cancel(pid, key));
    this.#accessCheck = createAccessCheck(config, log);
    this.#maintenance = new Maintenance({
      config,
      log,
      listener: () => this.#listener,
      keepOut: (isKeptOut) => node.step({ type: 'keep-out', isKeptOut }),
      canMoveClients: () => commits.isWritable && node.core.logState.members.size > 1,
    });
    this.#listener = this.#createListener(log, registry, failed);
    const workers = this.#workers;
    if (workers !== undefined) commits.onProgress = () => workers.progressed();
    this.#status = new NodeStatusSource({
      config,
      node: this.#node,
      commits: this.#commits,
      raft: this.#raft,
      links: this.#links,
      replica: this.#replica,
      listener: this.#listener,
      maintenance: this.#maintenance,
      spool,
      metrics: this.#metrics,
      catchUp: this.#catchUp,
      referee: this.#referee,
      recloner: this.#recloner,
      bypasses: this.#bypasses,
      secrets: this.secrets,
      jobs: this.#jobs,
      comparison: this.#comparing.comparison,
      events: this.#events,
      databases: this.#databases,
      conflicts,
      peerLogs: this.#peerLogs,
      logRefusal: this.#logRefusal,
      log,
    });
    this.#admin = new AdminServer({
      ...adminSettings(config, log),
      metrics: this.#metrics,
      source: this.#status,
      events: this.#events,
      invitations,
    });
    this.#departure = createDeparture(config, log, { node: this.#node, raft: this.#raft, links: this.#links });
    this.#declareServices();
  }

  get #workers(): WorkerPool | undefined {
    return this.#listener instanceof WorkerPool ? this.#listener : undefined;
  }

  /** Registers the services in dependency order. They start in this order, and stop in reverse. */
  #declareServices(): void {
    const { heartbeat } = this.#config;
    const services = this.#services;
    services.add(this.#admin);
    services.add(this.#links);
    services.add({
      start: () => {
        if (this.#logRefusal !== undefined) this.#log.fatal(`this node does not vote: ${this.#logRefusal.reason}`);
        this.#startVoting();
      },
      stop: async () => {
        await this.#referee?.stop();
        await this.#raft.stop();
      },
    });
    services.add({ stop: () => this.#bypasses.stop() });
    services.add(this.#databases);
    services.add(this.#replica);
    services.add({ stop: () => this.#cloneServer.stop() });
    services.add({ stop: () => this.#catchUp.stop() });
    services.add(this.#node);
    services.every(Math.max(heartbeat.interval, 500), () => this.#status.sample());
    services.every(MEASURE_EVERY, () => this.#status.observer.measure());
    services.add(this.#maintenance);
    services.every(500, () => {
      this.#maintenance.poll();
      if (this.#maintenance.drainingSince !== null) this.#node.step({ type: 'lease-yield' });
      this.#nodes.poll();
      this.#earlyWrites.poll();
      // Send this node's status report to the peers in the same tick as the maintenance check above. When `pgmm
      // maintenance` sees the new state on this node, the report has then already been sent.
      this.#status.reports.publish();
    });
    services.every(1000, () => void this.#persistIdentity());
    services.every(1000, () => this.secrets.poll());
    services.every(10_000, () => this.#compact());
    services.every(5000, () => void this.#databases.poll());
    services.add(this.#jobs);
    services.add(this.#recloner);
    services.add(this.#sequences);
    services.add(this.#sequenceOrder);
    services.add(this.#comparing.comparison);
    services.add(this.#subscriptions);
    services.every(1000, () => this.#subscriptions.poll());
    // Persist the decided log index at shutdown, because `pgmm leave` needs to know which recent exclusions were
    // decided.
    services.add({ stop: () => this.#persistIdentity() });
    // At shutdown, leave the cluster before stopping the services that wait for PostgreSQL, which may hang. The other
    // members' commits wait for this node until it has left.
    services.add({ stop: () => this.#departure.leave() });
    services.add({
      start: () => this.#listener.start(),
      stop: async () => {
        await this.#listener.stop(DRAIN_TIMEOUT);
        this.#accessCheck.close();
      },
    });
  }

  #createLocalData(parts: Pick<LocalDataOptions, 'history' | 'cloneClient' | 'observer'>): LocalData {
    return new LocalData({
      ...parts,
      self: this.#config.node,
      node: () => this.#node,
      replica: () => this.#replica,
      commits: () => this.#commits,
      checkJobs: (database) => this.#jobs.poll(database),
      checkSequences: (database, sequences) => this.#sequenceOrder.changed(database, sequences),
      catchUp: this.#catchUp,
      links: this.#links,
      fetchTimeout: this.#config.member.voteTimeout,
      bypasses: this.#bypasses,
      earlyWrites: this.#earlyWrites,
      needed: () => this.#recloner.copyIndex,
      log: this.#log,
    });
  }

  #createReplica(
    spool: TransactionSpool,
    victims: ReadonlyMap<number, ConflictVictim>,
    events: ReplicaEvents,
  ): LocalReplica {
    const { node, cluster, sequences, apply, commit, member } = this.#config;
    return new LocalReplica({
      cluster: cluster.name,
      databases: () => this.#admission.readDatabases(() => this.#databases.read()),
      isDropped: (key) => this.#databases.isDropped(key),
      database: {
        node,
        server: localServer(this.#config),
        secrets: this.secrets.keyring,
        stride: sequences.stride,
        apply,
        directory: this.#config.dataDir,
        dispatched: () => this.#node.core.dispatched,
        protocolVersion: () => this.#node.core.logState.version,
        safetyChanged: () => this.#workers?.changed(),
        committers: commit.committers,
        retention: this.#config.retention,
        guard: this.#config.guard === 'on' ? ownClientAddress(this.#config) : undefined,
        typeOids: this.#config.typeOids,
      },
      order: commit.order,
      neededHistory: () => this.#neededHistory(),
      admission: this.#admission,
      spool,
      conflictCheckAfter: apply.conflictCheckAfter,
      reconnectTimeout: member.voteTimeout / 2,
      log: this.#log,
      isOwn: (gid) => {
        const parts = parseGid(gid);
        return parts?.cluster === cluster.name && parts.node === node && parts.epoch === this.#node.core.epoch;
      },
      mayCommit: (gid) => this.#node.core.mayCommit(gid),
      isAbandoned: (gid) => parseGid(gid)?.cluster === cluster.name && this.#node.core.isAbandoned(gid),
      victim: (pid) => victims.get(pid),
      waitsForAdvisoryLock: (pid) => this.#commits.advisoryLocks?.isWaiting(pid) === true,
      events,
    });
  }

  /** Starts Raft, but only once the decision log is known to belong to this node; see docs/internals/recovery.md. */
  #startVoting(): void {
    if (this.#voting || !this.#identity.mayVote || this.#logRefusal !== undefined) return;
    this.#voting = true;
    this.#raft.start();
    this.#node.startVoting(this.#voterState);
    if (this.#voterState.counts) this.#referee?.start();
  }

  /**
   * Creates the client that fetches history for catch-up. Any reachable data node can be a donor. The leader comes
   * after the other healthy nodes, because it already has the most work.
   */
  #createHistoryClient(): HistoryClient {
    const { member } = this.#config;
    return new HistoryClient({
      send: (to, message) => this.#links.send(to, message),
      donors: () => {
        const { leader } = this.#raft.status;
        const members = otherNodes(this.#config).filter((id) => this.#links.isUp(id));
        const rank = (id: NodeId): number => (this.#node.core.health.isResponsive(id) ? Number(id === leader) : 2);
        return members.sort((a, b) => rank(a) - rank(b));
      },
      timeout: member.voteTimeout,
    });
  }

  #createCatchUp(
    log: Logger,
    history: HistoryClient,
    spool: TransactionSpool,
    restart: Supervisor['restart'],
  ): CatchUp {
    return new CatchUp({
      databases: () => this.#replica.databases,
      skipIfUnlisted: (database) => this.#databases.skipIfUnlisted(database),
      markIncomplete: (database) => this.#databases.markIncomplete(database),
      history,
      spool,
      log,
      committed: () => this.#node.core.committed,
      apply: (gid, database, source) => {
        // A server that lacks a transaction of its own clients was rolled back. Replaying that transaction would not
        // advance the sequences, which would then return the same values again.
        if (this.#identity.doubtsData && parseGid(gid)?.node === this.#config.node)
          void this.#settleData(false).then(() => restart(OUTDATED));
        else this.#replica.apply(gid, database, source);
      },
      inOrder: (database) => this.#replica.hasJobs(database),
      caughtUp: (gid, index, database) => this.#node.step({ type: 'caught-up', gid, index, database }),
      gapFilled: (from, to, entries) => this.#node.step({ type: 'gap-filled', from, to, entries }),
      onHistoryLost: (isSo) => this.#node.step({ type: 'history-gone', isLost: isSo }),
    });
  }

  /**
   * Returns the log index after which history must be retained, because some node may need it to catch up, possibly
   * after a reclone. Returns 0 until all data nodes have sent a heartbeat.
   */
  #neededHistory(): LogIndex {
    const { node } = this.#config;
    const needed = dataNodes(this.#config).map(({ id }) => {
      if (id === node) return this.#node.core.committed;
      const { committed = 0, needed = committed } = this.#node.lastHeartbeatOf(id) ?? {};
      return Math.min(committed, needed);
    });
    return Math.min(...needed) as LogIndex;
  }

  #createListener(log: Logger, registry: VictimRegistry, failed: Supervisor['failed']): Listener {
    const mailboxes = new Mailboxes((database) =>
      connect(this.#config, this.#databases.nameOf(database), `${APPLICATION_NAME} mailbox`),
    );
    const observers = { log, failed, metrics: this.#metrics };
    return createClientListener(this.#config, this.#signingSecret, observers, {
      databases: this.#databases,
      accessCheck: this.#accessCheck,
      closed: () => this.#maintenance.refusal ?? this.#admission.refusal,
      routingStatus: () => this.#status.routing(),
      commits: this.#commits,
      ddl: {
        jobs: this.#subscriptions,
        mailbox: (database) => mailboxes.open(database),
        sequences: this.#sequences,
        sequenceMover: this.#sequenceOrder,
        sharedObjects: (database) =>
          findSharedObjects(() => connect(this.#config, this.#databases.nameOf(database), `${APPLICATION_NAME} roles`)),
      },
      locks: {
        position: (database) => this.#replica.lastKnown(database)?.walPosition ?? ZERO_LSN,
        carry: (gid, possible) => this.#replica.carryLocks(gid, possible),
      },
      registry,
      otherSessions: {
        cancel: (pid, key) => this.#sessions.cancels.forward(pid, key),
        answer: (database, pid, notice) => void this.#sessions.activity.answer(database, pid, notice),
      },
      knownSafety: (database) => this.#replica.lastKnown(database)?.safety,
    });
  }

  #compact(): void {
    const committed = Math.min(this.#node.core.committed, this.#replica.provenCommitted) as LogIndex;
    this.#compaction.run(committed);
  }

  start(): Promise<void> {
    return this.#services.start();
  }

  /** Passes a reloaded configuration to the parts that do not read it again by themselves. */
  reloaded(): void {
    this.#listener.renewTls(readTls(this.#config));
    this.#commits.retryQueue.maxWait = this.#config.conflicts.retryPatience;
    this.#nodes.reloaded();
    for (const removed of this.#links.updatePeers(this.#config.nodes)) {
      this.#node.forget(removed);
      this.#metrics.forgetNode(removed);
    }
  }

  /** Returns why the given node cannot be added or removed while the proxy runs; undefined if it can. */
  objection(node: NodeId, leaves: boolean): string | undefined {
    return this.#referee === undefined
      ? this.#nodes.objection(node, leaves)
      : 'the cluster has a referee, which supports only two nodes';
  }

  /**
   * Handles a peer's report that this node's decision log was restored from an older copy. The proxy saves the report
   * and restarts, after which it refuses to use the log.
   */
  async #onLogRegressed(had: LogIndex, reason: string, restart: (reason: string) => void): Promise<void> {
    try {
      const isFirstReport = await this.#identity.persistRegression(had);
      // No restart is needed if the proxy already refuses to use this log.
      if (isFirstReport && this.#logRefusal === undefined) restart(reason);
    } catch (error) {
      // Logging is enough: the peer reports the problem again at the next connection attempt.
      this.#log.error({ err: error }, 'could not record that the decision log was restored from an older copy');
    }
  }

  async #settleData(isCurrent: boolean): Promise<void> {
    await this.#identity.settleData(isCurrent).catch((error: unknown) => {
      this.#log.error({ err: error }, 'could not record whether PostgreSQL was rolled back');
    });
  }

  async #persistIdentity(): Promise<void> {
    if (this.#commits.isWritable) await this.#settleData(true);
    const { stored } = this.#node.core;
    await this.#identity
      .persistPositions(this.#raft.status.deliveredIndex, stored, this.#replica.flushed, this.#peerLogs.records)
      .catch((error: unknown) => {
        this.#log.error({ err: error }, "could not record this node's position");
      });
  }

  /** Gives the clients time to move to other nodes. Call `stop` afterwards. */
  drain(): Promise<void> {
    return this.#maintenance.drainForShutdown();
  }

  stop(): Promise<void> {
    return this.#services.stop();
  }
}
