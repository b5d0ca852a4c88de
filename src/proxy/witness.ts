import { join } from 'node:path';
import { diagnose } from '../admin/diagnosis/diagnose.ts';
import { EventLog } from '../admin/events.ts';
import { AdminServer } from '../admin/http.ts';
import { Metrics } from '../admin/metrics.ts';
import type { ClusterStatus, Readiness } from '../admin/status.ts';
import { CloneServer } from '../features/reclone/clone-server.ts';
import { serveRestarts } from '../features/restart/service.ts';
import { Donor, type DonorOptions } from '../cluster/donor.ts';
import { IdentityFile, type Identity, validateLog, voterStateOf, newIdentity } from '../cluster/identity/identity.ts';
import { refuseForeignLog } from '../cluster/identity/node-identity.ts';
import { compactableIndex } from '../cluster/log-compaction.ts';
import { ClusterNode } from '../cluster/node.ts';
import { Outcomes } from '../cluster/clients/outcomes.ts';
import type { SecretChange } from '../cluster/secrets/secret-change.ts';
import { PeerLogs } from '../cluster/identity/peer-logs.ts';
import type { Config } from '../config/schema.ts';
import type { VoterState } from '../consensus/core/voting-right.ts';
import { LogStore } from '../consensus/log-store.ts';
import type { LogIndex, NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { adminSettings } from './admin-settings.ts';
import { dataNodes, decisionLog, lastIndexOf, nodeSettings, witnessesOf } from './parts.ts';
import { MEASURE_EVERY, Observer } from './observer.ts';
import { currentConfigFile } from '../runtime/command-text.ts';
import { RecordedSettings } from './recorded-settings.ts';
import { Services } from './services.ts';
import type { Supervisor } from './supervisor.ts';
import { BUILD } from '../cluster/build.ts';
import { followerStatus, nodeStatus } from './status/node-status.ts';
import { Voter } from './voter.ts';

const IS_WITNESS = 'this node is a witness: it votes, and holds no data';
/** The number of log entries between two compactions. It is small, because a witness has no use for old entries. */
const COMPACT_EVERY = 1000;
/** The interval at which a witness compacts its log and checks whether to hand over leadership, in milliseconds. */
const HOUSEKEEPING_INTERVAL = 1000;

/**
 * A voter without PostgreSQL, which gives a two-node cluster its third vote and needs only a few megabytes of disk. A
 * witness is never a member, so no transaction waits for it. If it is elected leader, it acts like any leader until it
 * can hand over to a data node.
 */
export class Witness {
  readonly secrets: SecretChange;
  readonly #config: Config;
  readonly #settings: RecordedSettings;
  readonly #log: Logger;
  readonly #node: ClusterNode;
  readonly #voter: Voter;
  readonly #identity: IdentityFile;
  #own: Identity;
  readonly #observer: Observer;
  readonly #admin: AdminServer;
  readonly #metrics = new Metrics(BUILD);
  readonly #events: EventLog;
  readonly #services = new Services();
  readonly #startedAt = new Date().toISOString();

  /** Opens the decision log and the identity file in `data_dir`, and builds the witness without starting it. */
  static async create(config: Config, log: Logger, supervisor: Supervisor): Promise<Witness> {
    const { store, restored, isNew } = await LogStore.open(join(config.dataDir, 'raft'), {
      segmentBytes: config.raft.segmentSize,
    });
    const identity = new IdentityFile(config.dataDir);
    if (identity.current !== undefined) refuseForeignLog(identity.current, config.cluster.name, config.node);
    const lost = validateLog(identity.current, lastIndexOf(restored), isNew);
    if (lost?.code === 'superseded')
      throw new Error('this witness is fenced, because the cluster has continued without it: set it up again');
    if (lost !== undefined)
      log.error(`${lost.reason}: this witness starts with a new decision log, and does not vote until it is admitted`);
    const known = lost === undefined ? identity.current : undefined;
    // Keep the recorded state of the peers' logs, which stays valid when this witness's own log is lost.
    const own = known ?? { ...newIdentity(config.cluster.name, config.node), peers: identity.current?.peers ?? {} };
    const memory = voterStateOf(own);
    await identity.save(own);
    return new Witness(config, log, supervisor, { store, restored, identity, memory });
  }

  private constructor(
    config: Config,
    log: Logger,
    { failed, restart, invitations, program }: Supervisor,
    disk: { identity: IdentityFile; memory: VoterState } & Pick<
      Awaited<ReturnType<typeof LogStore.open>>,
      'store' | 'restored'
    >,
  ) {
    const { restored, store, identity, memory } = disk;
    this.#config = config;
    this.#log = log;
    this.#settings = new RecordedSettings(config, log, restored, restart);
    this.#identity = identity;
    this.#own = identity.current!;
    this.#events = new EventLog(config.node);
    this.#voter = new Voter(config, log, {
      restored,
      store,
      state: memory,
      isCopy: this.#own.isCopy === true,
      persistConfirmation: () => this.#persistIdentity({ isCopy: undefined }),
      peerLogs: new PeerLogs(this.#own.peers),
      metrics: this.#metrics,
      compactEvery: COMPACT_EVERY,
      node: () => this.#node,
      failed,
      onLogRegressed: (had, reason) => void this.#onLogRegressed(had, reason, restart),
    });
    this.secrets = this.#voter.secrets;
    this.#node = this.#createNode(lastIndexOf(restored));
    this.#voter.attach(this.#node);
    this.#observer = new Observer({
      config,
      log,
      node: this.#node,
      links: this.#voter.links,
      peerLogs: this.#voter.peerLogs,
    });
    this.#metrics.refresh = () => {
      const status = this.#status();
      this.#metrics.setFindings(diagnose(status));
      this.#metrics.setFollowers(status.followers ?? []);
    };
    this.#admin = new AdminServer({
      ...adminSettings(config, log),
      metrics: this.#metrics,
      events: this.#events,
      invitations,
      source: {
        status: () => this.#status(),
        readiness: () => this.#readiness(),
        lag: () => ({ node: config.node, lag: null, reason: IS_WITNESS }),
      },
    });
    serveRestarts(this.#voter.links.commands, { config, program, status: () => this.#status() });
    this.#declareServices();
  }

  #createNode(lastIndex: LogIndex): ClusterNode {
    const [raft, links, config] = [this.#voter.raft, this.#voter.links, this.#config];
    return new ClusterNode({
      settings: nodeSettings(config, () => this.#node.core.logState),
      nodeList: () => this.#voter.nodes,
      lastIndex,
      onStepped: () => this.#settings.follow(this.#node.core.logState),
      heartbeatInterval: config.heartbeat.interval,
      persistVotingRight: (founders) => this.#persistIdentity({ voice: { counts: true, founders } }),
      log: this.#log,
      observer: {
        membership: (change) => this.#events.membership(change),
        leader: (leader) => this.#events.leader(leader),
      },
      raft: decisionLog(raft),
      links,
      donor: new Donor({
        self: config.node,
        replica: NO_DATA,
        cloneServer: new CloneServer(noCopy),
        sendBulk: (to, message) => links.sendBulk(to, message),
      }),
      outcomes: new Outcomes({
        self: config.node,
        log: {
          readIndex: () => raft.readIndex(),
          entries: (from, to) => raft.entries(from, to),
          firstIndex: raft.status.firstIndex,
          leader: null,
        },
        logger: this.#log,
        awaitsLeader: () => false,
        applied: () => this.#node.core.logState.index,
        hasEnded: (id, epoch) => this.#node.core.logState.hasEnded(id, epoch),
        isInProgress: () => false,
        send: (to, message) => links.send(to, message),
        timeout: config.heartbeat.timeout,
      }),
    });
  }

  /** Registers the services in dependency order. They start in this order, and stop in reverse. */
  #declareServices(): void {
    const services = this.#services;
    services.add(this.#admin);
    services.add(this.#voter.links);
    services.add(this.#voter);
    services.add(this.#node);
    services.add({ stop: () => this.#voter.departure.handOver() });
    services.every(MEASURE_EVERY, () => this.#observer.measure());
    services.every(HOUSEKEEPING_INTERVAL, () => void this.#housekeeping());
  }

  start(): Promise<void> {
    return this.#services.start();
  }

  /** Applies a reloaded `nodes` list. */
  reloaded(): void {
    this.#voter.reloaded();
  }

  /** Returns why the given node cannot be added or removed while the witness runs; undefined if it can. */
  objection(node: NodeId, leaves: boolean, isCommand: boolean): string | undefined {
    return this.#voter.nodes.objection(node, leaves, isCommand);
  }

  async #housekeeping(): Promise<void> {
    this.#voter.poll();
    this.secrets.poll();
    const index = this.#compactableIndex();
    if (index > this.#node.core.stored) this.#node.step({ type: 'committed', index });
    this.#voter.compaction.run(index);
    this.#handOver();
    this.#sample();
    const decided = this.#voter.raft.status.deliveredIndex;
    const peers = this.#voter.peerLogs.records;
    if (decided <= this.#own.decided && peers === this.#own.peers) return;
    await this.#persistIdentity({ decided: Math.max(decided, this.#own.decided) as LogIndex, peers }).catch(
      (error: unknown) => {
        this.#log.error({ err: error }, "could not record this node's position");
      },
    );
  }

  /**
   * Handles a peer's report that this log was restored from an older copy, which the witness cannot detect by itself.
   * The witness records that and restarts. It then begins a new log, and waits for the other nodes to grant it the
   * voting right.
   */
  async #onLogRegressed(had: LogIndex, reason: string, restart: (reason: string) => void): Promise<void> {
    const { decided } = this.#own;
    if (had <= decided) return;
    try {
      await this.#persistIdentity({ decided: had });
      restart(reason);
    } catch (error) {
      // The peer repeats its report at the next connection attempt. Restore `decided`, so that the check above does not
      // ignore that report.
      this.#own = { ...this.#own, decided };
      this.#log.error({ err: error }, 'could not record that the decision log was restored from an older copy');
    }
  }

  #persistIdentity(change: Partial<Identity>): Promise<void> {
    this.#own = { ...this.#own, ...change };
    return this.#identity.save(this.#own);
  }

  #compactableIndex(): LogIndex {
    const committed = dataNodes(this.#config).map(
      ({ id }) => this.#node.lastHeartbeatOf(id)?.committed ?? (0 as LogIndex),
    );
    return compactableIndex(committed, this.#voter.raft.status.deliveredIndex, this.#config.raft.retainEntries);
  }

  /**
   * If this witness is the leader, transfers leadership to a member that is up to date. The leader should be a node on
   * which transactions run.
   */
  #handOver(): void {
    const { role, ready, commitIndex } = this.#voter.raft.status;
    if (role !== 'leader' || !ready) return;
    const isUpToDate = (id: NodeId) =>
      (this.#node.lastHeartbeatOf(id)?.committed ?? 0) >= commitIndex && this.#voter.links.isUp(id);
    const next = [...this.#node.core.logState.members.keys()].find(isUpToDate);
    if (next !== undefined) this.#voter.raft.transferLeadership(next);
  }

  #sample(): void {
    const { term, role, lastIndex, commitIndex } = this.#voter.raft.status;
    const { logIndex, logTerm, logLeader } = this.#metrics;
    logIndex.set(lastIndex);
    logTerm.set(term);
    logLeader.set(role === 'leader' ? 1 : 0);
    const members = dataNodes(this.#config);
    for (const { id } of members) this.#metrics.setMember(id, this.#node.core.logState.members.has(id));
    for (const { id } of [...members, ...this.#config.followers]) {
      const committed = this.#node.lastHeartbeatOf(id)?.committed;
      if (committed !== undefined) this.#metrics.setNode(id, committed, Math.max(0, commitIndex - committed), 0);
    }
  }

  #readiness(): Readiness {
    return { node: this.#config.node, writable: false, reasons: [IS_WITNESS] };
  }

  #status(): ClusterStatus {
    const { role, term, leader, lastIndex, commitIndex } = this.#voter.raft.status;
    const { logState } = this.#node.core;
    const parts = { config: this.#config, node: this.#node, raft: this.#voter.raft };
    return {
      ...BUILD,
      clusterProtocolVersion: logState.version,
      cluster: this.#config.cluster.name,
      ...this.#readiness(),
      term,
      leader,
      role: role === 'leader' ? 'leader' : role === 'follower' ? 'follower' : 'candidate',
      log: { last: lastIndex, committed: commitIndex },
      nodes: dataNodes(this.#config).map((entry) => nodeStatus(entry, parts, this.#observer)),
      followers: this.#config.followers.map((entry) => followerStatus(entry, parts, this.#observer)),
      witnesses: witnessesOf(this.#config, (id) => this.#observer.isReachable(id)),
      links: this.#voter.links.protections,
      referee: null,
      voters: this.#node.core.logState.voters ?? null,
      voiceless: this.#node.core.votingRightProblem ?? null,
      voicelessPeers: this.#node.withoutVotingRight,
      unconfirmedCopies: this.#node.unconfirmedCopies,
      inDoubt: [],
      advisoryLocks: [],
      bypasses: { count: 0, last: null, unseen: [] },
      secretChange: this.secrets.nextStep,
      catchUp: null,
      reclone: null,
      postgres: { state: 'down', version: null, address: 'none' },
      clients: 0,
      startedAt: this.#startedAt,
      configFile: currentConfigFile(),
      observed: this.#observer.observations,
    };
  }

  stop(): Promise<void> {
    return this.#services.stop();
  }
}

const noCopy = () => Promise.reject(new Error('this is a witness, which has no data'));
const noData = () => Promise.reject(new Error('a witness holds no data'));

/**
 * Rejects every request for data. A peer may ask for data if its configuration does not yet mark this node as a
 * witness. It then gets an immediate error, and can try another donor.
 */
const NO_DATA: DonorOptions['replica'] = { readChanges: noData, history: { read: noData } };
