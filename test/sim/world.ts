import { PROTOCOL_VERSION } from '../../src/commit/core/protocol-version.ts';
import type { NodeEffect, NodeEvent } from '../../src/cluster/core/types.ts';
import type { CoordinatorOutcome } from '../../src/commit/core/coordinator.ts';
import type { LogCommand } from '../../src/commit/core/types.ts';
import { nodeId, type Gid, type NodeId } from '../../src/runtime/ids.ts';
import { isAtWork, takeCopy } from './copies.ts';
import { describeEffect, describeEvent } from './describe.ts';
import { stopOnPurpose } from './departure.ts';
import { Faults } from './faults.ts';
import { checkFollower, hasFollowed } from './follower.ts';
import { checkRecorded, settingsScenario } from './cluster-settings.ts';
import { healthScenario } from './health.ts';
import { checkLocks } from './lock-clients.ts';
import type { LockEnds } from './lock-clients.ts';
import { Loop } from './loop.ts';
import { Network } from './network.ts';
import { SimNode } from './node.ts';
import { Oracle } from './oracle.ts';
import { Rng } from './rng.ts';
import { drawSettings, type SimSettings } from './settings.ts';
import { scopeScenario } from './scope-scenarios.ts';
import { shortageScenario } from './shortages.ts';
import { Trace, Violation } from './trace.ts';
import { TransactionManager } from './two-phase.ts';
import { votersScenario } from './voters.ts';
import { checkSalvage } from './salvage.ts';
import { mainWriterScenario } from './main-writer.ts';

/** The minimum duration of the faults, in virtual milliseconds. It is at least twice as long as each timeout. */
const CHAOS = 3000;
/** The virtual milliseconds for which the load must run without a timeout after the faults have ended. */
const CALM = 600;
/** The limits, in virtual milliseconds and in steps, of each wait for a condition after the faults have ended. */
const PATIENCE = 60_000;
const MAX_HEALING_STEPS = 400_000;

/** A simulated cluster. The seed determines everything that happens in it. */
export class World {
  readonly seed: number;
  readonly loop = new Loop();
  readonly rng: Rng;
  readonly settings: SimSettings;
  readonly trace: Trace;
  readonly oracle: Oracle;
  readonly network: Network;
  readonly nodes: readonly SimNode[];
  readonly nodeIds: readonly NodeId[];
  readonly followerIds: readonly NodeId[];
  readonly followers: readonly SimNode[];
  /** `nodes` and `followers`, in the order of their IDs. */
  readonly all: readonly SimNode[];
  /** The time at which each entry of the log was first delivered. */
  readonly decidedAt: number[] = [];
  readonly counts = new Map<string, number>();
  readonly manager = new TransactionManager(this);
  readonly #faults: Faults;
  acceptsWork = true;
  /** Whether the nodes record their voters in the log, which the last part of some runs then changes. */
  changesVoters = false;
  /** The node whose first client repeatedly locks all hot rows, while all other clients write steadily. */
  precedence: SimNode | undefined;
  readonly lockEnds: LockEnds = new Map();
  #partition = 0;
  #hasFaults = true;
  #isCalm = false;
  #heldUpUntil = 0;

  constructor(seed: number, verbose = false) {
    this.seed = seed;
    this.rng = new Rng(seed);
    this.settings = drawSettings(this.rng, seed);
    this.trace = new Trace(verbose);
    this.oracle = new Oracle(
      () => this.nodes,
      () => this.all,
    );
    this.nodeIds = Array.from({ length: this.settings.nodes }, (_, i) => nodeId(i + 1));
    this.followerIds = this.settings.hasFollower ? [nodeId(this.settings.nodes + 1)] : [];
    this.nodes = this.nodeIds.map((id) => new SimNode(this, id));
    this.followers = this.followerIds.map((id) => new SimNode(this, id));
    this.all = [...this.nodes, ...this.followers];
    this.network = new Network(this.loop, this.rng, this.all);
    this.#faults = new Faults(this);
  }

  /**
   * Injects faults for at least `steps` steps, and then checks that the cluster recovers. Throws a Violation if a rule
   * is broken.
   */
  run(steps: number): void {
    for (const node of this.all) {
      node.postgres.start();
      this.startProxy(node);
    }
    // Some runs meet their first fault before there is a leader.
    this.loop.after(this.rng.pick([0, 300, 600]), () => this.#faults.start());
    while (this.loop.steps < steps || this.loop.now < CHAOS) this.#step();
    this.#heal();
  }

  /** True if a transfer of changes is to be damaged now. One run in ten has this fault. */
  damagesTransfer(): boolean {
    return this.seed % 10 === 6 && this.#hasFaults && this.rng.chance(0.1);
  }

  #step(): void {
    if (!this.loop.step()) throw new Violation('liveness', 'nothing is going to happen any more');
    for (const node of this.all) this.oracle.check(node);
    if (this.settings.hasFollower) for (const node of this.all) checkFollower(node);
    checkLocks(this.nodes);
    if (this.loop.steps % 64 === 0) for (const node of this.nodes) this.oracle.checkTables(node, 60);
    if (this.loop.steps % 128 === 0) for (const node of this.nodes) checkSalvage(node, this.oracle);
  }

  // ---- checks after the faults

  #heal(): void {
    this.#hasFaults = false;
    this.record('====', 'the faults end');
    this.#partition++;
    this.network.heal();
    this.network.slowness = 1;
    for (const node of this.all) {
      node.diskSlowness = node.postgres.slowness = 1;
      this.loop.resume(node.process);
      this.loop.resume(node.postgres.process);
      if (!node.postgres.process.alive) node.postgres.start();
      this.startProxy(node);
    }
    // The load continues, because nodes must be able to rejoin under load.
    const [healed, areMembers] = [this.loop.now, () => this.nodes.every((node) => node.core.state === 'member')];
    this.#until(
      'all nodes are members',
      () => areMembers() || (this.loop.now - healed > PATIENCE / 4 && this.#isStranded),
    );
    if (!areMembers()) return this.count('stranded for want of history');
    this.#upgrade();
    if (this.settings.twoPhase > 0 && this.nodes.length > 1) this.#outliveMembers();
    this.#isCalm = true;
    // The members must not notice that a follower is suspended.
    for (const { process } of this.followers) process.stopped = process.alive && this.rng.chance(0.5);
    this.#calm();
    for (const { process } of this.followers) this.loop.resume(process);
    this.manager.isActive = false;
    this.#checkExclusive();
    this.#isCalm = false;
    this.acceptsWork = false;
    this.#until('all clients are answered', () => this.nodes.every((node) => !node.clients.busy));
    this.#until('all locks are had and let go of', () => this.nodes.every((node) => !node.locks.busy));
    this.#until('all parked transactions are ended', () => this.oracle.clientPrepared.open.size === 0);
    if (this.nodes.length > 1) this.#contend();
    if (this.nodes.length > 2) this.#loseOne();
    if (this.nodes.length > 1) this.#stopOne();
    if (this.settings.health !== undefined) for (const [what, isSo] of healthScenario(this)) this.#until(what, isSo);
    if (this.settings.hasClusterSettings) this.#changeSettingsAndServers();
    for (const node of this.nodes) this.#probe(node);
    if (this.settings.followWriter > 0 && this.nodes.length > 1)
      for (const [what, isSo] of mainWriterScenario(this)) this.#until(what, isSo);
    this.#until('all is settled', () => this.nodes.every((node) => this.#isSettled(node)));
    this.oracle.checkEnd();
    for (const node of this.followers) for (const [what, isSo] of hasFollowed(this, node)) this.#until(what, isSo);
    if (this.seed % 4 === 0) this.#changeVoters();
  }

  #changeSettingsAndServers(): void {
    for (const [what, isSo] of settingsScenario(this)) this.#until(what, isSo);
    if (this.settings.health !== undefined) for (const [what, isSo] of shortageScenario(this)) this.#until(what, isSo);
  }

  /**
   * Whether recovery needs an operator: a node needs history that all others have lost, and no node has every commit,
   * so none can be the donor of a copy. The stranded node may have the only copy of an unprepared transaction.
   */
  get #isStranded(): boolean {
    if (this.nodes.some(({ postgres }) => this.oracle.hasAll(postgres, Infinity))) return false;
    return this.nodes.some(({ replica }) => replica.lacksHistory);
  }

  /** Upgrades the remaining older proxies one by one under load, and waits until the log has the new version. */
  #upgrade(): void {
    for (const node of this.nodes.filter(({ version }) => version !== PROTOCOL_VERSION)) {
      // The node may be in a reclone, during which its proxy and its server are down.
      this.#until('the node is there', () => node.process.alive && node.postgres.process.alive);
      node.crash();
      this.startProxy(node);
      this.#until('the upgraded node is a member', () => node.core.state === 'member');
    }
    const isUpgraded = ({ core }: SimNode) => core.logState.version === PROTOCOL_VERSION;
    this.#until('the log is upgraded', () => this.nodes.every(isUpgraded));
  }

  /**
   * Checks that, without faults, conflicts are resolved by priority and not by timeouts: no node is excluded, and no
   * client fails for lack of a decision. Makes several attempts, because the effects of earlier faults may linger.
   */
  #calm(): void {
    const timeouts = (): string =>
      JSON.stringify(
        ['log: exclude', 'aborted 57P03', 'unknown 08007', 'lock leases over'].map(
          (what) => this.counts.get(what) ?? 0,
        ),
      );
    const seen: string[] = [];
    for (let attempt = 0; attempt < 8; attempt++) {
      this.#until('all nodes take writes', () => this.nodes.every((node) => node.core.refusal === undefined));
      const before = timeouts();
      const end = this.loop.now + CALM;
      this.#until('time passes', () => this.loop.now >= end);
      if (timeouts() === before) return;
      seen.push(before);
    }
    throw new Violation(
      'calm',
      `exclusions, refusals, unknown outcomes, lost locks without faults: ${seen.join(', ')}`,
    );
  }

  /**
   * Keeps client-prepared transactions open while the membership changes under load. Some nodes join without these
   * transactions, and the nodes that have them may leave.
   */
  #outliveMembers(): void {
    const pass = (time: number): void => {
      const end = this.loop.now + time;
      this.#until('time passes', () => this.loop.now >= end);
    };
    const nodes = this.rng.shuffle([...this.nodes]);
    const first = nodes.splice(0, 1 + this.rng.below(nodes.length - 1));
    this.manager.isAway = true;
    for (const away of this.rng.chance(0.5) ? [first] : [first, nodes]) {
      for (const node of away) this.crashPostgres(node);
      pass(400);
      for (const { postgres } of away) if (!postgres.process.alive) postgres.start();
      pass(300);
    }
    if (this.nodes.length > 2 && this.rng.chance(0.5)) {
      const [copied] = nodes;
      this.#until('the node is at work', () => isAtWork(copied));
      takeCopy(this, copied);
      this.#until('the copy is a member', () => isAtWork(copied));
    }
    this.manager.isAway = false;
  }

  /** Checks that a transaction that locks whole tables commits despite steady writes. */
  #checkExclusive(): void {
    this.precedence = this.rng.pick(this.nodes);
    const before = this.counts.get('stood and committed') ?? 0;
    this.#until(
      'who locks all that is hot gets through',
      () => (this.counts.get('stood and committed') ?? 0) >= before + 3,
    );
    this.precedence = undefined;
  }

  /** Transactions on all nodes lock the same rows under the write lease: none starves, and none takes another's row. */
  #contend(): void {
    this.#until('all nodes take writes', () => this.nodes.every((node) => node.core.refusal === undefined));
    this.#until('all is settled', () => this.nodes.every((node) => this.#isSettled(node)));
    this.record('====', 'transactions contend for rows under the lease');
    for (const node of this.nodes) node.leases.startShort();
    this.#until('every node has had the lease', () => this.nodes.every((node) => node.leases.ended >= 3));
    for (const node of this.nodes) node.leases.stop();
    this.#until('the short transactions end', () => this.nodes.every((node) => !node.leases.busy));
    const [one, other] = this.rng.shuffle([...this.nodes]);
    one.leases.runLong(['x', 'y']);
    other.leases.runLong(['y', 'x']);
    this.#until('a deadlock between nodes ends', () => this.nodes.every((node) => !node.leases.busy));
    this.#migrate(one, other);
    if (one.leases.hasScopes) for (const [what, isSo] of scopeScenario(this, one, other)) this.#until(what, isSo);
  }

  /**
   * Checks that a waiting migration gives up the lease but keeps its row lock, and that it delays the readers on all
   * nodes only for a limited time.
   */
  #migrate(one: SimNode, other: SimNode): void {
    one.leases.runLong(['m'], Infinity);
    this.#until('a migration has locked a row', () => one.leases.holds('m'));
    one.leases.migrate('m', true);
    this.#until('all nodes know of it', () => this.nodes.every((node) => node.leases.hasPendingMigration));
    other.leases.runLong(['m'], 1);
    this.#until('another node waits for its row', () => other.leases.isBlocked);
    this.#until('readers go on', () => this.nodes.every((node) => !node.leases.hasPendingMigration));
    one.leases.endAll();
    this.#until("the migration's row is free", () => !other.leases.busy);
  }

  /**
   * Kills one node while no commit is in progress. Checks that the majority excludes it, frees its locks, and commits.
   */
  #loseOne(): void {
    const lost = this.rng.pick(this.nodes);
    const others = this.nodes.filter((node) => node !== lost);
    this.record('====', `node ${lost.id} is lost`);
    lost.locks.last.takeLast();
    this.#until('it holds a lock', () => lost.locks.last.hasLast);
    for (const node of others) node.locks.last.takeLast();
    lost.leases.runLong(['z'], Infinity);
    this.#until('it has locked a row', () => lost.leases.holds('z'));
    lost.leases.migrate('z', false);
    for (const node of others) node.leases.runLong(['z'], 1);
    const end = this.loop.now + this.rng.between(0, 3 * this.settings.lease.patience);
    this.#until('time passes', () => this.loop.now >= end);
    lost.crash();
    this.crashPostgres(lost);
    this.#until('the lost node is excluded', () => !this.oracle.members.has(lost.id));
    this.#until('the other nodes take writes', () => others.every((node) => node.core.refusal === undefined));
    this.#until('its row is free', () => others.every((node) => !node.leases.busy));
    this.#until('its migration has ended', () => others.every((node) => !node.leases.hasPendingMigration));
    for (const node of others) this.#probe(node);
    for (let left = others; left.length > 0; left = left.filter((node) => node.locks.last.busy)) {
      this.#until('its lock is given to another node', () => left.some((node) => node.locks.last.hasLast));
      left.find((node) => node.locks.last.hasLast)?.locks.last.end();
    }
    lost.postgres.start();
    this.startProxy(lost);
    this.#until('all nodes are members', () => this.nodes.every((node) => node.core.state === 'member'));
  }

  /**
   * Checks that a node that stops gracefully is excluded before it exits, so that no peer has to detect its absence.
   */
  #stopOne(): void {
    const node = this.rng.pick(this.nodes);
    const knowsAll = ({ core }: SimNode) => core.hasLeader && core.logState.members.size === this.nodes.length;
    this.#until('all nodes know of each other', () => this.nodes.every(knowsAll));
    this.record('====', `node ${node.id} is stopped on purpose`);
    stopOnPurpose(node, () => {
      if (this.oracle.members.has(node.id) && this.oracle.members.size > this.settings.minimumMembers)
        throw new Violation('planned stop', `node ${node.id} is gone, and a member all the same`);
    });
    this.#until('it is gone', () => !node.process.alive);
    this.startProxy(node);
    this.#until('all nodes are members', () => this.nodes.every((one) => one.core.state === 'member'));
  }

  #changeVoters(): void {
    for (const node of this.followers) node.crash();
    const probe = (nodes: readonly SimNode[]): void => {
      for (const node of nodes) this.#probe(node);
      this.#until('all is settled', () => nodes.every((node) => this.#isSettled(node)));
    };
    for (const [what, isSo] of votersScenario(this, probe)) this.#until(what, isSo);
  }

  #isSettled(node: SimNode): boolean {
    const { core, postgres, clients } = node;
    if (clients.busy || !core.logState.locks.isEmpty || core.state !== 'member' || postgres.prepared.size > 0)
      return false;
    if (postgres.history.length !== this.oracle.commitCount) return false;
    return core.coordinator.list().length === 0 && core.participant.list().length === 0;
  }

  /** Checks that a new transaction commits on the node. Retries, because an attempt may lose a conflict. */
  #probe(node: SimNode): void {
    for (let attempt = 1; attempt <= 20; attempt++) {
      const before = this.counts.get('committed') ?? 0;
      const start = this.loop.now + (attempt - 1) * 50;
      this.#until('time passes', () => this.loop.now >= start);
      node.clients.probe();
      this.#until(`the last transaction of node ${node.id} is answered`, () => !node.clients.busy);
      if ((this.counts.get('committed') ?? 0) > before) return;
    }
    throw new Violation('liveness', `no new transaction commits on node ${node.id}`);
  }

  #until(what: string, isSo: () => boolean): void {
    const deadline = this.loop.now + PATIENCE;
    const last = this.loop.steps + MAX_HEALING_STEPS;
    while (!isSo()) {
      if (this.loop.now > deadline || this.loop.steps > last) {
        for (const node of this.all) this.record(`n${node.id}`, node.describe());
        throw new Violation('liveness', `not so within ${PATIENCE} ms: ${what}`);
      }
      this.#step();
    }
  }

  // ---- helpers for faults

  /**
   * Schedules a later step of a fault. The step is skipped if the faults have ended, because `#heal` repairs
   * everything.
   */
  later(delay: number, act: () => void): void {
    this.loop.after(delay, () => {
      if (this.#hasFaults) act();
    });
  }

  startProxy(node: SimNode): void {
    if (!node.process.alive) node.start();
  }

  crashPostgres(node: SimNode): void {
    const { life } = node.postgres.process;
    node.postgres.crash();
    this.loop.in(node.process, this.rng.wait(15), () => node.replica.onServerGone(life));
  }

  newPartition(cut: ReadonlySet<number>): number {
    this.network.partition(cut);
    return ++this.#partition;
  }

  healPartition(number: number): void {
    if (number === this.#partition) this.network.heal();
  }

  /** Whether faults are still being injected. Afterwards the cluster must recover. */
  get hasFaults(): boolean {
    return this.#hasFaults;
  }

  /** Whether the run is checking that a cluster without faults keeps its members and starves no client. */
  get isCalm(): boolean {
    return this.#isCalm;
  }

  /**
   * Records that a transaction keeps its locks for this long, because its backend is stalled or its decoding is slow.
   */
  holdUp(milliseconds: number): void {
    this.#heldUpUntil = Math.max(this.#heldUpUntil, this.loop.now + milliseconds);
  }

  get isHeldUp(): boolean {
    return this.loop.now <= this.#heldUpUntil;
  }

  // ---- trace and counters

  record(who: string, what: string): void {
    this.trace.add(this.loop.now, who, what);
  }

  recordEvent(node: SimNode, event: NodeEvent): void {
    const text = describeEvent(event);
    if (text !== undefined) this.record(`n${node.id}`, text);
  }

  recordEffect(node: SimNode, effect: NodeEffect): void {
    const text = describeEffect(effect);
    if (text !== undefined) this.record(`n${node.id}`, text);
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  most(what: string, count: number): void {
    this.counts.set(what, Math.max(count, this.counts.get(what) ?? 0));
  }

  logged(index: number, command: LogCommand | undefined): void {
    this.decidedAt.push(this.loop.now);
    this.count(`log: ${command?.type ?? 'no-op'}`);
    if (command?.type === 'settings') checkRecorded(this, command.values);
    if (command?.type === 'park') this.manager.onPrepared(command);
    if (command?.type === 'admit' && command.lost !== undefined) this.count('parked, and lost with a copy');
    if (command?.type === 'commit' && command.members !== undefined) {
      this.count('groups');
      this.most('most in a group', command.members.length);
    }
    this.record('LOG', `${index} ${command === undefined ? 'no-op' : JSON.stringify(command)}`);
  }

  /** Checks an outcome whose client has disconnected. The outcome must still be correct. */
  checkUndelivered(node: SimNode, gid: Gid, outcome: CoordinatorOutcome): void {
    this.count('answers unheard');
    this.oracle.answered(node, gid, outcome, false);
  }
}
