import type { NodeEffect, NodeEvent } from '../../src/cluster/core/types.ts';
import type { CoordinatorOutcome } from '../../src/commit/core/coordinator.ts';
import type { LogCommand } from '../../src/commit/core/types.ts';
import { nodeId, type Gid, type NodeId } from '../../src/runtime/ids.ts';
import { isAtWork, takeCopy } from './copies.ts';
import { describeEffect, describeEvent } from './describe.ts';
import { stopOnPurpose } from './departure.ts';
import { Faults } from './faults.ts';
import { checkLocks } from './lock-clients.ts';
import type { LockEnds } from './lock-clients.ts';
import { Loop } from './loop.ts';
import { Network } from './network.ts';
import { NEWEST_VERSION, SimNode } from './node.ts';
import { Oracle } from './oracle.ts';
import { Rng } from './rng.ts';
import { drawSettings, type SimSettings } from './settings.ts';
import { scopeScenario } from './scope-scenarios.ts';
import { Trace, Violation } from './trace.ts';
import { TransactionManager } from './two-phase.ts';
import { nodeListOf } from './removal.ts';
import { checkSalvage } from './salvage.ts';

/** Faults go on for at least this much virtual time: several times every timeout. */
const CHAOS = 3000;
/** How long load goes on without faults, and without anything running into a timeout. */
const CALM = 600;
/** After the faults have ended, everything must be well within this much virtual time, or this many steps. */
const PATIENCE = 60_000;
const MAX_HEALING_STEPS = 400_000;

/** A cluster in a box: everything that happens in it follows from the seed. */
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
  readonly counts = new Map<string, number>();
  readonly manager = new TransactionManager(this);
  readonly #faults: Faults;
  acceptsWork = true;
  /** The one client that locks all that is hot, again and again, while all others write without a pause. */
  precedence: SimNode | undefined;
  readonly lockEnds: LockEnds = new Map();
  #partition = 0;
  #hasFaults = true;
  #isCalm = false;
  #heldUpUntil = 0;

  constructor(seed: number, verbose = false) {
    this.seed = seed;
    this.rng = new Rng(seed);
    this.settings = drawSettings(this.rng);
    this.trace = new Trace(verbose);
    this.oracle = new Oracle(() => this.nodes);
    this.nodeIds = Array.from({ length: this.settings.nodes }, (_, i) => nodeId(i + 1));
    this.nodes = this.nodeIds.map((id) => new SimNode(this, id));
    this.network = new Network(this.loop, this.rng, this.nodes);
    this.#faults = new Faults(this);
  }

  /** Faults for so many steps, then none until all is well. Throws a Violation. */
  run(steps: number): void {
    for (const node of this.nodes) {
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
    for (const node of this.nodes) this.oracle.check(node);
    checkLocks(this.nodes);
    if (this.loop.steps % 64 === 0) for (const node of this.nodes) this.oracle.checkTables(node, 60);
    if (this.loop.steps % 128 === 0) for (const node of this.nodes) checkSalvage(node, this.oracle);
  }

  // ---- the end

  #heal(): void {
    this.#hasFaults = false;
    this.note('====', 'the faults end');
    this.#partition++;
    this.network.heal();
    this.network.slowness = 1;
    for (const node of this.nodes) {
      node.diskSlowness = node.postgres.slowness = 1;
      this.loop.resume(node.process);
      this.loop.resume(node.postgres.process);
      if (!node.postgres.process.alive) node.postgres.start();
      this.startProxy(node);
    }
    // Load goes on for a while: the nodes have to come back under it.
    const [healed, areMembers] = [this.loop.now, () => this.nodes.every((node) => node.core.state === 'member')];
    this.#until(
      'all nodes are members',
      () => areMembers() || (this.loop.now - healed > PATIENCE / 4 && this.#isStranded),
    );
    if (!areMembers()) return this.count('stranded for want of history');
    this.#upgrade();
    if (this.settings.twoPhase > 0 && this.nodes.length > 1) this.#outliveMembers();
    this.#isCalm = true;
    this.#calm();
    this.manager.isActive = false;
    this.#stand();
    this.#isCalm = false;
    this.acceptsWork = false;
    this.#until('all clients are answered', () => this.nodes.every((node) => !node.clients.busy));
    this.#until('all locks are had and let go of', () => this.nodes.every((node) => !node.locks.busy));
    this.#until('all parked transactions are ended', () => this.oracle.parked.open.size === 0);
    if (this.nodes.length > 1) this.#contend();
    if (this.nodes.length > 2) this.#loseOne();
    if (this.nodes.length > 1) this.#stopOne();
    for (const node of this.nodes) this.#probe(node);
    this.#until('all is settled', () => this.nodes.every((node) => this.#isSettled(node)));
    this.oracle.checkEnd();
    if (this.seed % 4 === 0) this.#removeNodes();
  }

  /**
   * No node has all that the log commits, so none can give a copy, and one needs history that all others have lost. It
   * may have the only copy of a held transaction; that takes an operator.
   */
  get #isStranded(): boolean {
    if (this.nodes.some(({ postgres }) => this.oracle.hasAll(postgres, Infinity))) return false;
    return this.nodes.some(({ replica }) => replica.lacksHistory);
  }

  /** The last proxies of an earlier version are replaced, one by one under load; then the log comes to the new one. */
  #upgrade(): void {
    for (const node of this.nodes.filter(({ version }) => version !== NEWEST_VERSION)) {
      // It may be taking a copy of another node's data, during which both are down.
      this.#until('the node is there', () => node.process.alive && node.postgres.process.alive);
      node.crash();
      this.startProxy(node);
      this.#until('the upgraded node is a member', () => node.core.state === 'member');
    }
    const isUpgraded = ({ core }: SimNode) => core.logState.version === NEWEST_VERSION;
    this.#until('the log is upgraded', () => this.nodes.every(isUpgraded));
  }

  /**
   * Load without faults: conflicts have to be settled by rules, not by timeouts, so nobody is excluded and no client is
   * refused for lack of a decision. What the faults left behind may take a while.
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

  /** Parked transactions stay while the members change under load: some join without them, and their holders may go. */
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

  /** Steady writes: what locks whole tables gets through all the same, and does not lose for ever. */
  #stand(): void {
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
    this.note('====', 'transactions contend for rows under the lease');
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

  /** A waiting migration lets the lease go and keeps its row. Readers on all nodes wait for it only for a while. */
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

  /** A majority goes on: with one node dead and nobody's transactions under way, the others exclude it and commit. */
  #loseOne(): void {
    const lost = this.rng.pick(this.nodes);
    const others = this.nodes.filter((node) => node !== lost);
    this.note('====', `node ${lost.id} is lost`);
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

  /** One that is stopped on purpose is out of the membership when it is gone: nobody has to find that out. */
  #stopOne(): void {
    const node = this.rng.pick(this.nodes);
    const knowsAll = ({ core }: SimNode) => core.hasLeader && core.logState.members.size === this.nodes.length;
    this.#until('all nodes know of each other', () => this.nodes.every(knowsAll));
    this.note('====', `node ${node.id} is stopped on purpose`);
    stopOnPurpose(node, () => {
      if (this.oracle.members.has(node.id) && this.oracle.members.size > this.settings.minimumMembers)
        throw new Violation('planned stop', `node ${node.id} is gone, and a member all the same`);
    });
    this.#until('it is gone', () => !node.process.alive);
    this.startProxy(node);
    this.#until('all nodes are members', () => this.nodes.every((one) => one.core.state === 'member'));
  }

  /** The nodes leave one after the other. The others hear of it at different times, and go on committing. */
  #removeNodes(): void {
    const lists = new Map(this.nodes.map((node) => [node, nodeListOf(node)]));
    const staying = this.rng.shuffle([...this.nodes]);
    while (staying.length > 1) {
      const leaving = staying.pop()!;
      this.note('====', `node ${leaving.id} is removed`);
      leaving.crash();
      for (const node of staying) {
        const [list, due] = [lists.get(node)!, this.loop.now + this.rng.between(0, this.settings.heartbeatTimeout)];
        this.#until(`node ${node.id} agrees`, () => this.loop.now >= due && !list.objection(leaving.id, true));
        node.configured = node.configured.filter((id) => id !== leaving.id);
        list.reloaded();
      }
      const goesOn = ({ core }: SimNode) => core.refusal === undefined && !core.logState.members.has(leaving.id);
      this.#until('the other nodes take writes', () => staying.every(goesOn));
      for (const node of staying) this.#probe(node);
      this.#until('all is settled', () => staying.every((node) => this.#isSettled(node)));
      this.count('nodes removed');
    }
  }

  #isSettled(node: SimNode): boolean {
    const { core, postgres, clients } = node;
    if (clients.busy || !core.logState.locks.isEmpty || core.state !== 'member' || postgres.prepared.size > 0)
      return false;
    if (postgres.history.length !== this.oracle.commitCount) return false;
    return core.coordinator.list().length === 0 && core.participant.list().length === 0;
  }

  /** New transactions commit on every node. A conflict may make one fail; not for long. */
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
        for (const node of this.nodes) this.note(`n${node.id}`, node.describe());
        throw new Violation('liveness', `not so within ${PATIENCE} ms: ${what}`);
      }
      this.#step();
    }
  }

  // ---- what faults do

  /** The later part of a fault: not once all faults have ended, as everything is whole then. */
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

  /** Afterwards everything has to come right. */
  get hasFaults(): boolean {
    return this.#hasFaults;
  }

  /** The run checks now that a cluster without faults keeps its members and lets everybody through. */
  get isCalm(): boolean {
    return this.#isCalm;
  }

  /** A transaction keeps its locks that long: its server process is stalled, or the WAL takes its time to tell it. */
  holdUp(milliseconds: number): void {
    this.#heldUpUntil = Math.max(this.#heldUpUntil, this.loop.now + milliseconds);
  }

  get isHeldUp(): boolean {
    return this.loop.now <= this.#heldUpUntil;
  }

  // ---- what is written down

  note(who: string, what: string): void {
    this.trace.add(this.loop.now, who, what);
  }

  noteEvent(node: SimNode, event: NodeEvent): void {
    const text = describeEvent(event);
    if (text !== undefined) this.note(`n${node.id}`, text);
  }

  noteEffect(node: SimNode, effect: NodeEffect): void {
    const text = describeEffect(effect);
    if (text !== undefined) this.note(`n${node.id}`, text);
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  most(what: string, count: number): void {
    this.counts.set(what, Math.max(count, this.counts.get(what) ?? 0));
  }

  logged(index: number, command: LogCommand | undefined): void {
    this.count(`log: ${command?.type ?? 'no-op'}`);
    if (command?.type === 'park') this.manager.parked(command);
    if (command?.type === 'admit' && command.lost !== undefined) this.count('parked, and lost with a copy');
    if (command?.type === 'commit' && command.members !== undefined) {
      this.count('groups');
      this.most('most in a group', command.members.length);
    }
    this.note('LOG', `${index} ${command === undefined ? 'no-op' : JSON.stringify(command)}`);
  }

  /** An answer for a client that has gone. It has to be right all the same. */
  unheard(node: SimNode, gid: Gid, outcome: CoordinatorOutcome): void {
    this.count('answers unheard');
    this.oracle.answered(node, gid, outcome, false);
  }
}
