import { NodeCore } from '../../src/cluster/core/node-core.ts';
import type { NodeEffect, NodeEvent } from '../../src/cluster/core/types.ts';
import type { NodeList } from '../../src/cluster/core/node-list.ts';
import { SECURITY_LEVEL, type Heartbeat, type PeerMessage } from '../../src/cluster/messages.ts';
import type { LogSnapshot } from '../../src/commit/core/log-state.ts';
import { OLDEST_VERSION, PROTOCOL_VERSION } from '../../src/commit/core/protocol-version.ts';
import type { LogCommand } from '../../src/commit/core/types.ts';
import { formatGid, parseGid } from '../../src/commit/gid.ts';
import { priorityOf } from '../../src/commit/seniority.ts';
import type { Message } from '../../src/consensus/core/messages.ts';
import type { Founders, VoterState } from '../../src/consensus/core/voting-right.ts';
import { RaftCore } from '../../src/consensus/core/raft-core.ts';
import { DEFAULT_LIMITS, type Effects, type RaftEvent } from '../../src/consensus/core/types.ts';
import { HybridClock } from '../../src/runtime/hybrid-clock.ts';
import { nodeId, type Gid, type LogIndex, type NodeId } from '../../src/runtime/ids.ts';
import { Clients } from './clients.ts';
import { SimFile } from './cluster-settings.ts';
import { FOLLOWER_SETTINGS, Reports } from './follower.ts';
import { runCheck } from './health.ts';
import { LeaseClients } from './lease-clients.ts';
import { LockClients } from './lock-clients.ts';
import type { Tx } from './locks.ts';
import { Process } from './loop.ts';
import type { Endpoint } from './network.ts';
import { DATABASE, PostgresModel } from './postgres.ts';
import { Replica } from './replica.ts';
import { runTest } from './shortages.ts';
import { RaftStorage } from './storage.ts';
import { Violation } from './trace.ts';
import { knowEachOther, nodeListOf, refusesToStart, SIM_VOTER_CODEC } from './voters.ts';
import type { World } from './world.ts';
import { PROXY_STOPPED } from '../../src/cluster/core/exclusion-causes.ts';

/** The number of pieces of a large transaction that remain to be decoded when it is announced to the members. */
const EARLY_BY = 3;

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const encode = (value: unknown): Uint8Array => encoder.encode(JSON.stringify(value));
const decode = (bytes: Uint8Array): unknown => JSON.parse(decoder.decode(bytes));

/** A simulated node: the real cores of a proxy, models of their surroundings, and a model of PostgreSQL. */
export class SimNode implements Endpoint {
  readonly id: NodeId;
  readonly world: World;
  readonly process: Process;
  readonly postgres: PostgresModel;
  readonly storage: RaftStorage;
  readonly clients: Clients;
  readonly locks: LockClients;
  readonly leases: LeaseClients;
  readonly file = new SimFile(this);
  readonly #reports = new Reports(this);
  core!: NodeCore;
  raft!: RaftCore;
  nodeList!: NodeList;
  readonly heartbeats = new Map<number, Heartbeat>();
  replica!: Replica;
  clock!: HybridClock;
  /** The `nodes` setting of the node's configuration. */
  configured: readonly NodeId[];
  /** The entries of that setting that have `follower`. They are not in `configured`. */
  followers: readonly NodeId[];
  /** The number of times that the proxy has started. */
  run = 0;
  /** The newest protocol version that the proxy can read. */
  version = PROTOCOL_VERSION;
  #sequence = 0;
  readonly #events: NodeEvent[] = [];
  #stepping = false;
  readonly #reads = new Map<number, (index: LogIndex) => void>();
  #lastRead = 0;
  /** The number of the latest wake-up timer. Earlier timers are ignored. */
  #alarms = 0;
  /** `drift` is the rate of the node's clocks, and `skew` is the offset of its wall clock. */
  drift = 1;
  skew = 0;
  diskSlowness = 1;
  refuses = false;
  /** The voter state, which survives a crash, as the log does. */
  voterState: VoterState;
  #voterStates = 0;

  constructor(world: World, id: number) {
    this.configured = world.nodeIds;
    this.followers = world.followerIds;
    this.id = nodeId(id);
    this.world = world;
    this.voterState = this.#newVoterState(!world.settings.begins && !this.isFollower);
    this.process = new Process(`n${id}`);
    this.postgres = new PostgresModel(id, world.loop, world.rng, {
      trace: (what) => world.record(`pg${id}`, what),
      committed: (entry) => {
        world.oracle.committed(id, this.postgres, entry);
        world.record(`pg${id}`, `committed ${entry.index} ${entry.gid}`);
      },
      rolledBack: (gid) => {
        world.oracle.rolledBack(id, gid);
        world.record(`pg${id}`, `rolled back ${gid}`);
      },
      prepared: (tx) => {
        world.record(`pg${id}`, `prepared ${tx.gid!} (${tx.kind})`);
        if (tx.kind === 'client') this.decode(tx.gid!, tx);
      },
    });
    this.storage = new RaftStorage(
      world.loop,
      world.rng,
      this.process,
      () => this.diskSlowness * world.settings.fsync * world.rng.between(0.5, 1.5),
    );
    this.clients = new Clients(this);
    this.locks = new LockClients(this);
    this.leases = new LeaseClients(this);
  }

  /** Describes what each part of the node waits for, to diagnose a run that makes no progress. */
  describe(): string {
    const { core, postgres, raft, clients } = this;
    return JSON.stringify({
      raft: {
        role: raft.role,
        term: raft.term,
        leader: raft.leader,
        voiceless: core.votingRightProblem,
        ready: raft.ready,
        commit: raft.commitIndex,
        last: raft.lastIndex,
      },
      core: {
        state: core.state,
        epoch: core.epoch,
        refusal: core.refusal,
        read: core.logState.index,
        committed: core.committed,
        queue: core.queueLength,
      },
      own: core.coordinator.list().map(({ gid, phase, waitsFor }) => `${gid} ${phase}: ${waitsFor}`),
      foreign: core.participant.list().map(({ gid, state }) => `${gid} ${state}`),
      postgres: {
        progress: postgres.progress.contiguous,
        prepared: [...postgres.prepared.keys()],
        up: this.replica.isUp,
        locks: postgres.locks.describe(),
      },
      clients: clients.busy,
      locks: this.locks.busy,
      held: core.logState.snapshot().locks,
    });
  }

  get isFollower(): boolean {
    return this.followers.includes(this.id);
  }

  get now(): number {
    return this.world.loop.now * this.drift;
  }

  /** Whether a client can read on this node. */
  hasClients = true;

  get wall(): number {
    return 1_700_000_000_000 + this.now + this.skew;
  }

  // ---- start and crash

  start(): void {
    const { settings, rng, loop } = this.world;
    if (this.world.changesVoters && refusesToStart(this)) return;
    this.process.start();
    this.run++;
    this.version =
      this.run === 1 && !this.isFollower && rng.chance(settings.outdated) ? OLDEST_VERSION : PROTOCOL_VERSION;
    this.#events.length = 0;
    this.#stepping = false;
    this.#sequence = 0;
    this.clock = new HybridClock(
      () => this.wall,
      () => this.now,
    );
    const restored = this.storage.durable;
    this.raft = new RaftCore(
      {
        ...DEFAULT_LIMITS,
        id: this.id,
        voters: this.configured,
        observers: [...this.configured, ...this.followers],
        voterCodec: SIM_VOTER_CODEC,
        electionTicks: 8,
        heartbeatTicks: 2,
        idleHeartbeatTicks: 3,
        seed: rng.below(2 ** 31),
        maxUncommittedBytes: settings.maxUncommittedBytes,
        maxInflightBatches: 8,
        retainEntries: settings.retainEntries,
        learner: this.voterState.counts && !this.isFollower ? undefined : this.voterState.name,
      },
      restored,
    );
    const { heartbeatTimeout, resendAfter, voteTimeout, decisionTimeout, minimumMembers, recentCommits, groups } =
      settings;
    const configured = () => this.configured;
    const followers = () => this.followers;
    const file = settings.hasClusterSettings ? this.file.load() : undefined;
    const own = {
      self: this.id,
      get nodes() {
        return configured();
      },
      get voters() {
        return configured();
      },
      get followers() {
        return followers();
      },
      follower: this.isFollower ? FOLLOWER_SETTINGS : undefined,
      get heartbeatTimeout() {
        return file?.longerTimeout ?? heartbeatTimeout;
      },
      file: this.version === OLDEST_VERSION ? undefined : file,
      resendAfter,
      voteTimeout,
      decisionTimeout,
      get minimumMembers() {
        const { length } = configured();
        return Math.min(minimumMembers, length <= 2 ? 1 : Math.floor(length / 2) + 1);
      },
      recentCommits,
      groups,
      lease: settings.lease,
      followWriter: settings.followWriter,
      health: settings.health,
      version: this.version,
    };
    const snapshot = restored.snapshot === null ? undefined : (decode(restored.snapshot.state) as LogSnapshot);
    this.core = new NodeCore(own, snapshot, this.raft.lastIndex);
    this.hasClients = true;
    this.nodeList = nodeListOf(this);
    this.heartbeats.clear();
    this.replica = new Replica(this);
    this.storage.onPersisted = (seq) => this.stepRaft({ type: 'persisted', seq });
    this.world.network.reset(this.id);
    this.feed({ type: 'voting', memory: this.voterState });
    this.#raftTick(loop.now);
    this.#coreTick();
    this.replica.start();
    if (this.isFollower) return this.#reports.start();
    this.clients.start();
    this.locks.start();
  }

  #newVoterState(counts: boolean): VoterState {
    return { name: `n${this.id}.${++this.#voterStates}`, counts, founders: null };
  }

  /** Crashes the proxy, and erases its log and voter state. The data of PostgreSQL remains. */
  emptyDisk(): void {
    this.crash();
    this.storage.empty();
    this.voterState = this.#newVoterState(false);
  }

  crash(): void {
    if (!this.process.alive) return;
    this.process.die();
    this.refuses = this.world.rng.chance(0.5);
    this.storage.crash();
    this.postgres.orphan(this.run);
    this.clients.lost();
    this.locks.lost();
    this.leases.lost();
    this.world.network.reset(this.id);
  }

  #raftTick(due: number): void {
    const { loop, settings } = this.world;
    loop.in(this.process, Math.max(0, due - loop.now), () => {
      this.stepRaft({ type: 'tick' });
      this.#compact();
      this.#raftTick(Math.max(due, loop.now - settings.raftTick) + settings.raftTick / this.drift);
    });
  }

  #coreTick(): void {
    const { loop, settings, rng } = this.world;
    loop.in(this.process, (settings.beatInterval / this.drift) * rng.between(0.9, 1.1), () => {
      const { core } = this;
      const beat = {
        clock: this.clock.next(),
        wall: this.wall,
        committed: core.committed,
        decided: core.committed,
        epoch: core.epoch,
        votes: !this.isFollower && core.votingRightProblem === undefined,
        ...(this.isFollower && { isFollower: true }),
        postgres: this.replica.isUp,
        bypassed: false,
        health: core.health.report(this.now),
        proof: core.proof.request(this.now),
        ...this.nodeList.report,
        version: this.version,
        security: SECURITY_LEVEL,
      };
      for (const { id: to } of this.world.all) this.send(to, { t: 'beat', ...beat });
      this.feed({ type: 'tick', now: this.now, wall: this.wall });
      this.#changeReaders();
      this.leases.reportWaits();
      if (this.world.changesVoters) this.nodeList.poll();
      if (this.nodeList.disagreement === undefined) this.#coreTick();
      else this.crash();
    });
  }

  /** In some runs, readers come and go. Writers do not count, so that all nodes still write. */
  #changeReaders(): void {
    const { seed, rng } = this.world;
    if (seed % 13 !== 12 || !rng.chance(this.hasClients ? 0.5 : 0.15)) return;
    this.hasClients = !this.hasClients;
    this.feed({ type: 'clients', mayBePresent: this.hasClients });
  }

  /** Compacts the log, but only over entries that PostgreSQL has committed and can prove so after a crash. */
  #compact(): void {
    // With so short a log, a node that lags by one entry needs a snapshot. That amounts to a fault, so the calm phase
    // does not compact.
    if (this.world.isCalm) return;
    const { logState } = this.core;
    const committed = this.replica.persisted < logState.lastCommit ? this.replica.persisted : this.core.committed;
    const since = logState.index - (this.raft.snapshot?.index ?? 0);
    if (since < this.world.settings.compactEvery || committed < logState.index) return;
    this.world.count('compactions');
    this.stepRaft({ type: 'compact', index: logState.index, state: encode(logState.snapshot()) });
  }

  // ---- Raft

  stepRaft(event: RaftEvent): Effects {
    const { world } = this;
    const effects = this.raft.step(event);
    if (effects.persist !== null) this.storage.write(effects.persist);
    if (effects.compact !== null) this.storage.write({ seq: null, compact: effects.compact });
    for (const { to, message } of effects.messages) this.send(to, { t: 'raft', m: message });
    if (effects.install !== null) {
      const snapshot = decode(effects.install.state) as LogSnapshot;
      world.oracle.installed(this, snapshot);
      world.record(`n${this.id}`, `snapshot of ${snapshot.index} takes the log's place`);
      world.count('snapshots installed');
      this.feed({ type: 'install', snapshot });
    }
    for (const { index, term, payload } of effects.committed) {
      const text = decoder.decode(payload);
      const command = payload.length === 0 ? undefined : (JSON.parse(text) as LogCommand);
      const isNew = index > world.oracle.log.length;
      if (isNew) world.oracle.durable(index, term);
      world.oracle.delivered(this, index, text, command);
      if (isNew) world.logged(index, command);
      this.feed({ type: 'entry', entry: { index, command } });
    }
    if (effects.leadership !== null) {
      const { leader, term, ready, role } = effects.leadership;
      world.record(`n${this.id}`, `${role} in term ${term}, leader ${leader ?? 'unknown'}${ready ? ', ready' : ''}`);
      if (ready) world.count('leaders');
      this.feed({ type: 'leadership', leader, term, ready });
    }
    for (const read of effects.reads) {
      const confirmed = this.#reads.get(read.context);
      this.#reads.delete(read.context);
      if (read.ok) confirmed?.(read.index);
    }
    return effects;
  }

  readIndex(confirmed: (index: LogIndex) => void): void {
    this.#reads.set(++this.#lastRead, confirmed);
    this.stepRaft({ type: 'readIndex', context: this.#lastRead });
  }

  // ---- the core

  /** Passes an event to the core. Events that its effects cause synchronously are queued behind it. */
  feed(event: NodeEvent): void {
    this.#events.push(event);
    if (this.#stepping) return;
    this.#stepping = true;
    let next: NodeEvent | undefined;
    while ((next = this.#events.shift()) !== undefined) {
      if (next.type !== 'tick') this.world.recordEvent(this, next);
      let refused = false;
      // In some runs the proxies always have other work.
      const idle = this.world.seed % 11 === 10 ? 0 : this.now;
      for (const effect of this.core.step(next, this.now, idle)) {
        if (effect.type !== 'append') this.#perform(effect);
        else if (!refused) refused = !this.#append(effect);
      }
      this.core.leases.verify();
    }
    this.#stepping = false;
  }

  /** Reports the transaction to the core if it changes the schema, as the decoder and a replay do. */
  reportSchemaChange(gid: Gid): boolean {
    if (!this.world.oracle.schemaChanges.has(gid)) return false;
    this.feed({ type: 'schema-use', gid, database: DATABASE, use: 'statement' });
    return true;
  }

  #append({ term, index, command }: Extract<NodeEffect, { type: 'append' }>): boolean {
    if (
      command?.type === 'exclude' &&
      command.reason === PROXY_STOPPED &&
      this.world.nodes[command.node - 1].process.alive
    )
      this.world.oracle.freshness.refused(command.epoch);
    const unlogged = { attempt: undefined, serializable: undefined, committed: undefined };
    const logged = command && 'attempt' in command ? { ...command, ...unlogged } : command;
    const { proposal } = this.stepRaft({
      type: 'propose',
      payload: logged ? encode(logged) : new Uint8Array(0),
      expectedTerm: term,
    });
    if (proposal?.accepted !== true) {
      this.world.record(`n${this.id}`, `raft refuses entry ${index}: ${proposal?.reason ?? 'no answer'}`);
      this.world.count('appends refused');
      this.#events.unshift({ type: 'append-refused', index });
      return false;
    }
    if (proposal.index !== index)
      throw new Violation('predicted index', `entry stands at ${proposal.index}, not at ${index}`);
    return true;
  }

  #perform(effect: Exclude<NodeEffect, { type: 'append' }>): void {
    const { world, replica } = this;
    world.recordEffect(this, effect);
    switch (effect.type) {
      case 'send':
        return this.send(effect.to, effect.message);
      case 'commit':
        return replica.commit(effect.entry);
      case 'apply':
        return replica.apply(effect.gid);
      case 'cancel-apply':
        return replica.cancelApply(effect.gid);
      case 'confirm-held':
        return replica.confirmUnprepared(effect.gid, () => this.feed({ ...effect, type: 'still-held' }));
      case 'rollback-prepared':
        return replica.rollbackPrepared(effect.gid);
      case 'overrule-backend':
        return this.isFollower ? this.#reports.cancel(effect.pid) : this.clients.abortForConflict(effect.pid);
      case 'missing':
        return replica.catchUp(effect.gid, effect.index, effect.database);
      case 'gap':
        return replica.fillGap(effect.from, effect.to);
      case 'recover':
        return replica.recover();
      case 'release':
        return replica.release(effect.gid);
      case 'answer':
        return this.clients.answer(effect.gid, effect.outcome);
      case 'finished':
        return world.manager.finished(this, effect);
      case 'counts':
        return this.#persistVotingRight(effect.founders);
      case 'lock-answer':
      case 'locks-lost':
      case 'confirm-locks':
        return this.locks.perform(effect);
      case 'claim-notice':
      case 'claim-expired':
      case 'lease-granted':
      case 'lease-revoked':
      case 'lease-contested':
      case 'lease-deadlock':
      case 'list-locks':
      case 'hold-locks':
      case 'drop-locks':
        return this.leases.perform(effect);
      case 'wake':
        return this.#wakeAfter(effect.after);
      case 'check':
        return runCheck(this, effect.resource);
      case 'test':
        return runTest(this, effect.need);
      case 'confirm-leadership':
        return this.readIndex(() => this.feed({ ...effect, type: 'leadership-confirmed' }));
      case 'read-index':
        return this.locks.askLeader((index) => this.feed({ ...effect, index }));
      case 'hand-over':
        return void this.stepRaft({ type: 'transferLeadership', to: effect.to });
      case 'members-changed':
      case 'fenced':
        return;
    }
  }

  /** Models a Node.js timer, which counts whole milliseconds and may fire a little early. */
  #wakeAfter(after: number | undefined): void {
    const alarm = ++this.#alarms;
    if (after === undefined) return;
    this.world.count('waits for returning clients');
    this.world.loop.in(this.process, Math.max(Math.floor(after / this.drift), 1), () => {
      if (alarm === this.#alarms) this.feed({ type: 'wake' });
    });
  }

  /** Persists the voting right, and then reports it to Raft. A crash may come before either step. */
  #persistVotingRight(founders: Founders | null): void {
    const { loop, settings, rng } = this.world;
    const delay = this.diskSlowness * settings.fsync * rng.between(0.5, 1.5);
    loop.in(this.process, delay, () => {
      this.voterState = { ...this.voterState, counts: true, founders };
      this.world.count(founders === null ? 'voters let in' : 'voters founded');
      loop.in(this.process, rng.between(0, 1), () => this.stepRaft({ type: 'counts' }));
    });
  }

  // ---- links

  send(to: NodeId, message: PeerMessage): void {
    this.world.oracle.sent(this, message);
    if (knowEachOther(this, to)) this.world.network.send(this.id, to, message);
  }

  onMessage(from: number, message: PeerMessage): void {
    if (message.t === 'raft') {
      this.stepRaft({ type: 'message', from: nodeId(from), message: message.m as Message });
      return;
    }
    if (message.t === 'fetch') return;
    if (message.t === 'read-index' || message.t === 'read-index-is') return this.locks.onMessage(from, message);
    if (message.t === 'propose' && message.command.type === 'admit' && !this.nodeList.mayAdmit(nodeId(from))) return;
    if (message.t === 'beat') this.heartbeats.set(from, message);
    if (message.t === 'beat') this.clock.receive(message.clock);
    if (message.t === 'announce') {
      this.clock.receive(parseGid(message.gid)!.clock);
      this.replica.keep(message.gid);
    }
    this.feed({ type: 'message', from: nodeId(from), message });
  }

  onLinkUp(peer: number): void {
    this.feed({ type: 'link-up', peer: nodeId(peer) });
  }

  onPeerStopped(peer: number): void {
    this.world.oracle.reportedStopped.add(peer);
    this.stepRaft({ type: 'stopped', voter: nodeId(peer) });
    this.feed({ type: 'peer-stopped', peer: nodeId(peer) });
  }

  // ---- gids and the decoder

  allocate(senior?: Gid, isLeased = false): Gid {
    this.#sequence++;
    const now = this.clock.next();
    return formatGid({
      cluster: 'sim',
      node: this.id,
      epoch: this.core.epoch,
      sequence: this.#sequence,
      clock: senior === undefined || isLeased ? priorityOf(now, undefined, isLeased) : parseGid(senior)!.clock,
    });
  }

  /**
   * Models the decoding of a locally prepared transaction. After a crash the transaction is decoded again, because the
   * slot's position can move back.
   */
  decode(gid: Gid, tx: Tx): void {
    const { loop, oracle, rng, settings } = this.world;
    const { slot } = this.postgres;
    if (!slot.handsOver(tx)) {
      this.world.count('never decoded');
      return;
    }
    // A large transaction is decoded in pieces, which can take longer than the vote timeout. None is large after the
    // faults have ended, because waiting for it would be mistaken for starvation.
    const pieces = this.world.hasFaults && rng.chance(0.02) ? 2 + rng.below(6) : 0;
    if (pieces > 0) this.world.count('decoded in pieces');
    const alone = tx.isUnprepared || pieces > 0 || tx.writes.size > settings.hotKeys + 3;
    const next = (left: number): void => {
      const latency = pieces === 0 ? rng.wait(settings.decodeLatency) : settings.voteTimeout * rng.between(0.2, 0.8);
      if (pieces > 0) this.world.holdUp(latency);
      loop.in(this.postgres.process, latency, () => {
        loop.in(this.process, rng.between(0.05, 0.3), () => {
          if (!this.replica.isUp || !slot.handsOver(tx)) return;
          if (left === 0) {
            oracle.partlyDecoded.delete(gid);
            oracle.decoded.add(gid);
            const isAlone = this.reportSchemaChange(gid) || alone;
            return this.feed({ type: 'decoded', gid, database: DATABASE, data: undefined, alone: isAlone });
          }
          this.feed({ type: 'decoding', database: DATABASE });
          if (left === EARLY_BY && !tx.isUnprepared && !oracle.isAnnounced(gid)) {
            this.world.count('announced early');
            oracle.partlyDecoded.set(gid, loop.now + left * settings.voteTimeout);
            this.feed({ type: 'partly-decoded', gid, database: DATABASE });
          }
          next(left - 1);
        });
      });
    };
    next(pieces);
  }
}
