import { join } from 'node:path';
import { ConflictLog } from '../admin/conflicts.ts';
import { EventLog } from '../admin/events.ts';
import { AdminServer } from '../admin/http.ts';
import { Metrics } from '../admin/metrics.ts';
import { WideScopeLog } from '../admin/wide-scopes.ts';
import { BypassRecord } from '../cluster/bypass-record.ts';
import type { EarlyWrites } from '../cluster/early-writes.ts';
import type { CatchUp } from '../cluster/catch-up/catch-up.ts';
import type { ClientCommits } from '../cluster/clients/client-commits.ts';
import { connect } from '../postgres/connect.ts';
import { CloneClient } from '../features/reclone/clone-client.ts';
import type { CloneServer } from '../features/reclone/clone-server.ts';
import type { Recloner } from '../features/reclone/recloner.ts';
import { serveRestarts } from '../features/restart/service.ts';
import { LocalData, type LocalDataOptions } from '../cluster/local-data.ts';
import { NodeIdentity } from '../cluster/identity/node-identity.ts';
import type { ClusterNode } from '../cluster/node.ts';
import type { SecretChange } from '../cluster/secrets/secret-change.ts';
import { PeerLogs } from '../cluster/identity/peer-logs.ts';
import type { Config } from '../config/schema.ts';
import { LogStore } from '../consensus/log-store.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import { APPLICATION_NAME } from '../replication/commit/origins.ts';
import { TransactionSpool } from '../replication/decode/spool.ts';
import { armFaultPoints } from '../runtime/fault-points.ts';
import { ZERO_LSN, type LogIndex, type NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { HbaAccessCheck } from '../session/access/access-check.ts';
import type { ConflictVictim, VictimRegistry } from '../ports/conflicts.ts';
import type { JobCenter } from '../features/jobs/job-center.ts';
import type { Listener } from '../session/frontend/listener.ts';
import { loadParser } from '../sql/text/parser.ts';
import type { Subscriptions } from '../features/subscriptions/subscriptions.ts';
import { WorkerPool } from '../workers/pool.ts';
import { createClientListener } from './client-listener.ts';
import { createComparison, type ComparisonParts } from './comparison-parts.ts';
import { createActivity, type ActivityParts } from './activity-parts.ts';
import { createAccessCheck } from './access-check.ts';
import { readTls } from './listener-settings.ts';
import { lastIndexOf, otherNodes } from './parts.ts';
import { createJobs, createSubscriptions, victimRegistry } from './job-parts.ts';
import { MEASURE_EVERY } from './observer.ts';
import { createLogins, type LoginParts } from './login-parts.ts';
import { Mailboxes } from './mailboxes.ts';
import { Maintenance } from './operations/maintenance.ts';
import {
  absentNodes,
  createNode,
  createObserver,
  createReporter,
  followersBehind,
  type NodeParts,
} from './node-parts.ts';
import { createCloneServer, createEarlyWrites, createRecloner, serveStandbys } from './reclone-parts.ts';
import { RecordedSettings } from './recorded-settings.ts';
import { serveNodeChanges } from './node-list-parts.ts';
import { serveRepairs } from './repair-parts.ts';
import { ResourceChecks } from './resource-checks.ts';
import { adminSettings } from './admin-settings.ts';
import { ServerAdmission } from './admission.ts';
import { LineageCheck } from './lineage-check.ts';
import { Databases } from './databases.ts';
import { findSharedObjects } from './shared-objects.ts';
import { createServerSettings, type ServerSettingsParts } from './server-settings-parts.ts';
import { Services } from './services.ts';
import type { Supervisor } from './supervisor.ts';
import { NodeStatusSource } from './status-source.ts';
import { createSequences, type SequenceParts } from './sequence-parts.ts';
import { IdentityKeeper } from './identity-keeper.ts';
import { createCatchUp, createHistoryClient, createReplica } from './replica-parts.ts';
import { Voter } from './voter.ts';
import { BUILD } from '../cluster/build.ts';
import { causeOf } from '../cluster/core/exclusion-causes.ts';

/** How long clients' open transactions may take to finish when the proxy stops, in milliseconds. */
const DRAIN_TIMEOUT = 5000;

/** What the proxy has opened in `data_dir`. */
interface Disk extends Awaited<ReturnType<typeof LogStore.open>> {
  readonly spool: TransactionSpool;
  readonly identity: NodeIdentity;
}

/**
 * The composition root of a running proxy. It creates every part, and connects the parts to each other and to real I/O.
 */
export class Proxy {
  readonly secrets: SecretChange;
  readonly #config: Config;
  readonly #settings: RecordedSettings;
  readonly #node: ClusterNode;
  readonly #commits: ClientCommits;
  readonly #admission: ServerAdmission;
  readonly #lineage: LineageCheck;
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
  readonly #serverSettings: ServerSettingsParts;
  readonly #subscriptions: Subscriptions;
  readonly #admin: AdminServer;
  readonly #status: NodeStatusSource;
  readonly #metrics = new Metrics(BUILD);
  readonly #events: EventLog;
  readonly #sequences: SequenceParts;
  readonly #comparing: ComparisonParts;
  readonly #sessions: ActivityParts;
  readonly #logins: LoginParts;
  readonly #identity: IdentityKeeper;
  readonly #voter: Voter;
  readonly #log: Logger;
  readonly #disk: Disk;
  readonly #history: ReturnType<typeof createHistoryClient>;
  readonly #data: LocalData;
  readonly #conflicts = new ConflictLog((key) => this.#databases.nameOf(key));
  readonly #victims = new Map<number, ConflictVictim>();
  readonly #services = new Services();
  readonly #signingSecret = (): string => this.secrets.keyring.signing;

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

  private constructor(config: Config, log: Logger, supervisor: Supervisor, disk: Disk) {
    this.#config = config;
    this.#log = log;
    this.#disk = disk;
    this.#settings = new RecordedSettings(config, log, disk.restored, supervisor.restart);
    armFaultPoints(config.node);
    this.#events = new EventLog(config.node);
    this.#bypasses = new BypassRecord(config.dataDir, log);
    this.#identity = new IdentityKeeper(disk, log, supervisor.restart);
    this.#voter = this.#createVoter(supervisor);
    this.secrets = this.#voter.secrets;
    const { raft, links } = this.#voter;
    const node = (): ClusterNode => this.#node;

    // The local server and its data.
    this.#history = createHistoryClient(config, this.#voter, { node });
    this.#databases = this.#createDatabases();
    const lastHeartbeatOf = (id: NodeId) => this.#node.lastHeartbeatOf(id);
    this.#lineage = new LineageCheck(config, { identity: disk.identity, lastHeartbeatOf, log });
    this.#admission = this.#createAdmission();
    this.#catchUp = createCatchUp(config, {
      ...this.#replicaParts,
      history: this.#history,
      identity: this.#identity,
      replica: () => this.#replica,
      isJobFailing: () => this.#jobs.isFailing,
    });
    const cloneClient = new CloneClient((to, message) => links.send(to, message));
    const reporter = createReporter(config, log, raft, this.#databases);
    const wideScopes = new WideScopeLog(this.#metrics, log, (database) => this.#databases.nameOf(database));
    const observer = createObserver(this.#metrics, this.#conflicts, reporter, wideScopes);
    this.#earlyWrites = createEarlyWrites(config, log, { node, data: () => this.#data });
    this.#data = this.#createLocalData({ history: this.#history, cloneClient, observer });
    this.#replica = this.#createReplica();
    this.#cloneServer = createCloneServer(config, this.#replica, this.#databases, this.#earlyWrites);
    serveStandbys(config, links.commands, this.#earlyWrites);

    // The member of the cluster.
    this.#services.add(reporter);
    ({ node: this.#node, commits: this.#commits } = this.#createNode(observer));
    this.#voter.attach(this.#node);

    // The features that use the cluster.
    this.#recloner = this.#createRecloner(cloneClient, supervisor);
    const registry = victimRegistry(this.#victims);
    const jobParts = { node: this.#node, commits: this.#commits, registry, databases: this.#databases, log };
    const dataParts = { ...jobParts, links, replica: this.#replica, metrics: this.#metrics };
    const onPhaseDone = (): void => this.#catchUp.onJobAdvanced();
    this.#jobs = createJobs(config, dataParts, { signingSecret: this.#signingSecret, onPhaseDone });
    this.#sequences = createSequences(config, dataParts, this.#signingSecret);
    const { keeper: sequences, turns: sequenceMover } = this.#sequences;
    this.#serverSettings = createServerSettings(config, dataParts, this.#jobs, () => this.#status.reports.expire());
    const { cluster: jobs } = this.#serverSettings;
    this.#subscriptions = createSubscriptions(config, { ...jobParts, jobs, sequences, sequenceMover });
    this.#logins = createLogins(config, { ...dataParts, sequences, sequenceMover });
    this.#comparing = createComparison(config, dataParts);
    const { comparison } = this.#comparing;
    serveRepairs(config, { ...dataParts, recloner: this.#recloner, bypasses: this.#bypasses, comparison });
    this.#sessions = createActivity(config, dataParts, (pid, key) => this.#listener.cancel(pid, key), {
      signingSecret: this.#signingSecret,
      reload: () => jobs.reload(),
    });

    // The ports for clients and operators.
    this.#accessCheck = createAccessCheck(config, log);
    this.#maintenance = this.#createMaintenance();
    this.#listener = this.#createListener(log, registry, supervisor.failed);
    const workers = this.#workers;
    if (workers !== undefined) this.#commits.onProgress = () => workers.progressed();
    this.#status = this.#createStatusSource();
    this.#admin = this.#createAdminServer(supervisor);
    this.#serveRestarts(supervisor);
    const own = { node: this.#node, commits: this.#commits, maintenance: this.#maintenance };
    serveNodeChanges(config, supervisor, this.#voter, own);
    this.#declareServices();
  }

  get #workers(): WorkerPool | undefined {
    return this.#listener instanceof WorkerPool ? this.#listener : undefined;
  }

  /** Registers the services in dependency order. They start in this order, and stop in reverse. */
  #declareServices(): void {
    const { heartbeat } = this.#config;
    const services = this.#services;
    services.add({ stop: () => this.#disk.spool.close() });
    services.add(this.#admin);
    services.add(this.#voter.links);
    services.add({
      start: () => {
        const { logRefusal } = this.#identity;
        if (logRefusal !== undefined) this.#log.fatal(`this node does not vote: ${logRefusal.reason}`);
        this.#startVoting();
      },
      stop: () => this.#voter.stop(),
    });
    services.add({ stop: () => this.#bypasses.stop() });
    services.add({ stop: () => this.#lineage.stop() });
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
      this.#voter.poll();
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
    services.add(this.#sessions.vacuum);
    services.every(1000, () => void this.#sessions.views.poll());
    services.every(500, () => this.#serverSettings.local.poll());
    services.add(this.#recloner);
    services.add(this.#sequences.keeper);
    services.add(this.#sequences.turns);
    services.add(this.#comparing.comparison);
    services.add(this.#subscriptions);
    services.every(1000, () => this.#subscriptions.poll());
    services.every(500, this.#logins.poll);
    // Persist the decided log index at shutdown, because `pgmm leave` needs to know which recent exclusions were
    // decided.
    services.add({ stop: () => this.#persistIdentity() });
    // At shutdown, leave the cluster before stopping the services that wait for PostgreSQL, which may hang. The other
    // members' commits wait for this node until it has left.
    services.add({ stop: () => this.#voter.departure.leave() });
    services.add({ stop: () => this.#sequences.turns.reserveExactly() });
    services.add({
      start: () => this.#listener.start(),
      stop: async () => {
        await this.#listener.stop(DRAIN_TIMEOUT);
        this.#accessCheck.close();
      },
    });
  }

  #createVoter({ failed }: Supervisor): Voter {
    const { identity } = this.#disk;
    return new Voter(this.#config, this.#log, {
      ...this.#disk,
      state: identity.voterState,
      isLogRefused: this.#identity.logRefusal !== undefined,
      isCopy: identity.isCopy,
      persistConfirmation: () => identity.persistConfirmation(),
      peerLogs: new PeerLogs(identity.peers),
      metrics: this.#metrics,
      compactEvery: this.#config.raft.retainEntries,
      node: () => this.#node,
      failed,
      onLogRegressed: (had, reason) => void this.#identity.onLogRegressed(had, reason),
      onSigningChanged: () => this.#workers?.renewSettings(),
      late: (milliseconds) => this.#metrics.observeEventLoopLag(milliseconds),
    });
  }

  #createDatabases(): Databases {
    return new Databases({
      config: this.#config,
      log: this.#log,
      isDroppedElsewhere: (database) => this.#history.isDropped(database, this.#node.core.committed),
      setTemplateLost: (database, isLost) => {
        if (this.#commits.isFollower) this.#catchUp.setTemplateLost(database, isLost ? otherNodes(this.#config) : []);
      },
      hasTransactions: (key) => this.#node.core.participant.list().some(({ database }) => database === key),
      absentNodes: () => absentNodes(this.#config, this.#node),
      followersBehind: (index) => followersBehind(this.#config, this.#node, index),
      isMember: () => this.#commits.isWritable,
      replica: () => this.#replica,
      clientPrepared: () => this.#node.core.logState.clientPrepared.list(),
      connectedParts: () => [
        this.#subscriptions,
        this.#jobs,
        this.#sessions.vacuum,
        this.#sequences.keeper,
        this.#sequences.turns,
      ],
      dropped: (key) => this.#forgetDatabase(key),
    });
  }

  #forgetDatabase(key: string): void {
    const parts = [
      this.#history,
      this.#data,
      this.#conflicts,
      this.#catchUp,
      this.#sequences.turns,
      this.#sequences.keeper,
      this.#sequences.positions,
      this.#commits.advisoryLocks,
    ];
    for (const part of parts) part?.forgetDatabase(key);
    this.#workers?.changed();
  }

  #createAdmission(): ServerAdmission {
    return new ServerAdmission(this.#config, {
      identity: this.#disk.identity,
      lineage: this.#lineage,
      logRefusal: this.#identity.logRefusal,
      lastIndex: () => this.#voter.raft.status.durableIndex,
      copyRefusal: () => this.#voter.copyRefusal,
      onChecked: () => this.#startVoting(),
    });
  }

  get #replicaParts(): Pick<Parameters<typeof createReplica>[1], 'node' | 'databases' | 'spool' | 'log'> {
    return { node: () => this.#node, databases: this.#databases, spool: this.#disk.spool, log: this.#log };
  }

  #createReplica(): LocalReplica {
    return createReplica(this.#config, {
      ...this.#replicaParts,
      admission: this.#admission,
      secrets: this.secrets,
      victims: this.#victims,
      impatientTables: (database) => this.#listener.impatientTables(database),
      events: this.#data,
      commits: () => this.#commits,
      safetyChanged: () => this.#workers?.changed(),
    });
  }

  #createNode(observer: NodeParts['observer']): ReturnType<typeof createNode> {
    const { raft, compaction, referee, links } = this.#voter;
    const checks = new ResourceChecks({
      config: this.#config,
      log: this.#log,
      isServerUp: () => this.#replica.isUp,
      peerBytes: () => links.traffic.sent + links.traffic.received,
    });
    this.#services.add(checks);
    return createNode(this.#config, {
      check: (resource) => checks.run(resource),
      onStepped: () => {
        const hasUpgraded = this.#sequences.follow();
        if (this.#settings.follow(this.#node.core.logState) || hasUpgraded) this.#workers?.renewSettings();
      },
      lastIndex: lastIndexOf(this.#disk.restored),
      raft,
      compaction,
      referee,
      links,
      replica: this.#replica,
      databases: this.#databases,
      catchUp: this.#catchUp,
      data: this.#data,
      cloneServer: this.#cloneServer,
      observer,
      countExclusion: (id, reason) => this.#metrics.countExclusion(id, causeOf(reason)),
      events: this.#events,
      log: this.#log,
      awaitRunningReads: (database) => this.#listener.awaitRunningReads(database),
      overview: () => this.#status.overview(),
      cause: (reason) => this.#status.cause(reason),
      persistVotingRight: (founders) => this.#disk.identity.persistVotingRight(founders),
      nodeList: () => this.#voter.nodes,
      onTurns: (from, message) => this.#sequences.turns.onMessage(from, message),
      onHandover: (from, message) => void this.#sequences.blocks.onMessage(from, message),
      onComparison: (from, message) => void this.#comparing.digests.onMessage(from, message),
      onLogins: (from, message) => void this.#logins.lists.onMessage(from, message),
      onCancel: (from, message) => void this.#sessions.cancels.onMessage(from, message),
      onActivity: (from, message) => void this.#sessions.activity.onMessage(from, message),
      onReport: (from, report) => this.#status.reports.receive(from, report),
    });
  }

  #createRecloner(client: CloneClient, { restart }: Supervisor): Recloner {
    return createRecloner(this.#config, {
      node: this.#node,
      raft: this.#voter.raft,
      links: this.#voter.links,
      catchUp: this.#catchUp,
      log: this.#log,
      replica: this.#replica,
      bypasses: this.#bypasses,
      client,
      complete: () => restart("a copy of another node's data replaces this node's data"),
    });
  }

  #createMaintenance(): Maintenance {
    return new Maintenance({
      config: this.#config,
      log: this.#log,
      listener: () => this.#listener,
      keepOut: (isKeptOut) => this.#node.step({ type: 'keep-out', isKeptOut }),
      canMoveClients: () =>
        this.#commits.isCurrent && [...this.#node.core.logState.members.keys()].some((id) => id !== this.#config.node),
    });
  }

  #serveRestarts({ program }: Supervisor): void {
    serveRestarts(this.#voter.links.commands, {
      config: this.#config,
      program,
      status: () => this.#status.status(),
      clients: {
        drain: (isWanted) => this.#maintenance.drainForRestart(isWanted),
        whyNotReady: () => (this.#maintenance.isKeptOut ? undefined : this.#commits.outdated),
      },
    });
  }

  #createStatusSource(): NodeStatusSource {
    const { raft, links, referee, peerLogs } = this.#voter;
    return new NodeStatusSource({
      config: this.#config,
      node: this.#node,
      commits: this.#commits,
      raft,
      links,
      replica: this.#replica,
      listener: this.#listener,
      maintenance: this.#maintenance,
      spool: this.#disk.spool,
      metrics: this.#metrics,
      catchUp: this.#catchUp,
      referee,
      recloner: this.#recloner,
      bypasses: this.#bypasses,
      secrets: this.secrets,
      jobs: this.#jobs,
      serverSettings: this.#serverSettings.local,
      comparison: this.#comparing.comparison,
      events: this.#events,
      databases: this.#databases,
      conflicts: this.#conflicts,
      peerLogs,
      logRefusal: this.#identity.logRefusal,
      log: this.#log,
    });
  }

  #createAdminServer({ invitations }: Supervisor): AdminServer {
    return new AdminServer({
      ...adminSettings(this.#config, this.#log),
      metrics: this.#metrics,
      source: this.#status,
      events: this.#events,
      invitations,
    });
  }

  #createLocalData(parts: Pick<LocalDataOptions, 'history' | 'cloneClient' | 'observer'>): LocalData {
    return new LocalData({
      ...parts,
      self: this.#config.node,
      node: () => this.#node,
      replica: () => this.#replica,
      commits: () => this.#commits,
      checkJobs: (database) => {
        this.#jobs.poll(database);
        this.#sessions.poll(database);
        this.#serverSettings.local.wake(database);
      },
      checkSequences: (database, sequences) => this.#sequences.changed(database, sequences),
      catchUp: this.#catchUp,
      links: this.#voter.links,
      fetchTimeout: this.#config.member.voteTimeout,
      bypasses: this.#bypasses,
      earlyWrites: this.#earlyWrites,
      needed: () => this.#recloner.copyIndex,
      lineage: () => this.#lineage.report,
      log: this.#log,
    });
  }

  #startVoting(): void {
    if (this.#identity.mayVote) this.#voter.start();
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
        jobs: this.#sessions.vacuum.before(this.#subscriptions),
        mailbox: (database) => mailboxes.open(database),
        sequences: this.#sequences.keeper,
        sequenceMover: this.#sequences.turns,
        sharedObjects: (database) =>
          findSharedObjects(() => connect(this.#config, this.#databases.nameOf(database), `${APPLICATION_NAME} roles`)),
      },
      locks: {
        position: (database) => this.#replica.lastKnown(database)?.walPosition ?? ZERO_LSN,
        carry: (gid, possible) => this.#replica.carryLocks(gid, possible),
      },
      logins: this.#logins.port,
      registry,
      otherSessions: {
        cancel: (pid, key) => this.#sessions.cancels.forward(pid, key),
        answer: (database, pid, notice) => void this.#sessions.activity.answer(database, pid, notice),
        setFormerPid: (pid, formerPid) => this.#sessions.activity.setFormerPid(pid, formerPid),
        setAddress: (pid, address) => this.#sessions.activity.setAddress(pid, address),
      },
      knownSafety: (database) => this.#replica.lastKnown(database)?.safety,
    });
  }

  #compact(): void {
    const committed = Math.min(this.#node.core.committed, this.#replica.provenCommitted) as LogIndex;
    this.#voter.compaction.run(committed);
  }

  start(): Promise<void> {
    return this.#services.start();
  }

  /** Passes a reloaded configuration to the parts that do not read it again by themselves. */
  reloaded(): void {
    this.#listener.renewTls(readTls(this.#config));
    this.#commits.retryQueue.maxWait = this.#config.conflicts.retryPatience;
    this.#voter.reloaded();
  }

  get nodes(): Voter['nodes'] {
    return this.#voter.nodes;
  }

  #persistIdentity(): Promise<void> {
    return this.#identity.persist(this.#commits.isCurrent, this.#voter, this.#node, this.#replica);
  }

  /** Gives the clients time to move to other nodes. Call `stop` afterwards. */
  drain(): Promise<void> {
    return this.#maintenance.drainForShutdown();
  }

  stop(): Promise<void> {
    return this.#services.stop();
  }
}
