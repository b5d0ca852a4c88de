/** Simulates the head starts of three nodes. The commit protocol is reduced to a log index and a list of members. */
import type { PeerMessage } from '../../../src/cluster/messages.ts';
import { OFFER_LIFETIME, type HeadStartMessage } from '../../../src/replication/core/offer.ts';
import type { Gid, NodeId } from '../../../src/runtime/ids.ts';
import { Loop, Process } from '../loop.ts';
import { Network, type Endpoint } from '../network.ts';
import { Rng } from '../rng.ts';
import { Member, type Fetch } from './member.ts';
import { Origin } from './origin.ts';
import { BrokenRule, check, type Counts, type Host, type Row } from './world.ts';

export const SCENES = ['calm', 'losses', 'partitions', 'kills', 'exclusions', 'all'] as const;
export type Scene = (typeof SCENES)[number];

const IDS = [1, 2, 3] as NodeId[];
/** All times are in milliseconds. */
const DURATION = 10_000;
const AFTERMATH = 3 * OFFER_LIFETIME;
/** Far more than the queries, messages and rollbacks of a healthy cluster take. */
const PROMPT = 1000;

class SimNode implements Host, Endpoint {
  readonly id: NodeId;
  readonly loop: Loop;
  readonly rng: Rng;
  readonly counts: Counts;
  readonly process: Process;
  readonly refuses = false;
  committed = 0;
  members: readonly NodeId[] = IDS;
  origin!: Origin;
  member!: Member;
  readonly #world: World;

  constructor(id: NodeId, world: World) {
    ({ loop: this.loop, rng: this.rng, counts: this.counts } = world);
    this.id = id;
    this.process = new Process(`node ${id}`);
    this.#world = world;
  }

  start(): void {
    this.process.start();
    this.#world.network.reset(this.id);
    this.origin = new Origin(this, (gid, rows) => this.#world.announce(this, gid, rows));
    this.member = new Member(this, this.#world.fetchOf(this));
  }

  peers(): NodeId[] {
    return this.members.includes(this.id) ? this.members.filter((id) => id !== this.id) : [];
  }

  send(to: NodeId, message: HeadStartMessage): void {
    this.#world.network.send(this.id, to, message);
  }

  later(mean: number, action: () => void): void {
    this.loop.in(this.process, this.rng.wait(mean), action);
  }

  onMessage(sender: number, message: PeerMessage): void {
    const from = sender as NodeId;
    if (message.t === 'offer') this.member.step({ type: 'offer', from, offer: message });
    else if (message.t === 'offer-end') this.member.step({ type: 'withdrawal', from, name: message.name });
    else if (message.t === 'offer-ended') this.origin.onConfirmed(from, message.name);
  }

  onLinkUp(): void {
    // Offers and withdrawals are repeated by the clock.
  }

  onPeerStopped(): void {
    // No node refuses connections.
  }
}

class World {
  readonly loop = new Loop();
  readonly rng: Rng;
  readonly counts: Counts = { adopted: 0, delayed: 0, longestDelay: 0 };
  readonly nodes: SimNode[];
  readonly network: Network;
  /** When each node was last excluded in the view of any node. */
  readonly #excludedAt = new Map<NodeId, number>();
  #index = 0;

  constructor(seed: number) {
    this.rng = new Rng(seed);
    this.nodes = IDS.map((id) => new SimNode(id, this));
    this.network = new Network(this.loop, this.rng, this.nodes);
    for (const node of this.nodes) node.start();
    this.#commit();
  }

  #commit(): void {
    const index = ++this.#index;
    for (const node of this.nodes)
      this.loop.after(this.rng.wait(20), () => (node.committed = Math.max(node.committed, index)));
    if (this.loop.now < DURATION) this.loop.after(this.rng.wait(30), () => this.#commit());
  }

  announce(origin: SimNode, gid: Gid, rows: readonly Row[]): void {
    for (const node of this.nodes) if (node !== origin) node.later(15, () => node.member.replay(gid, rows));
  }

  fetchOf(member: SimNode): Fetch {
    return (from, { name, offset, limit }, answer) =>
      member.later(2, () => {
        const { process, origin } = this.nodes[from - 1];
        const isReached = process.alive && this.network.isReachable(member.id, from);
        const rows = isReached ? origin.read(name, offset, limit) : undefined;
        member.later(3, () => answer(rows));
      });
  }

  inject(fault: Exclude<Scene, 'calm' | 'all'>): void {
    const { rng, loop, network } = this;
    const victim = rng.pick(this.nodes);
    const others = this.nodes.filter((node) => node !== victim);
    const duration = rng.pick([100, 1000, 1.5 * OFFER_LIFETIME]);
    const mayNotice = (node: SimNode, peer: NodeId): void => {
      if (rng.chance(0.5)) node.later(100, () => node.member.step({ type: 'link-down', peer }));
    };
    switch (fault) {
      case 'losses':
        network.slowness = rng.pick([1, 10]);
        for (let left = 3; left > 0; left--) loop.after(rng.wait(200), () => network.breakOne());
        return;
      case 'partitions':
        network.partition(
          new Set(others.flatMap(({ id }) => [victim.id * 64 + id, id * 64 + victim.id].slice(rng.below(2)))),
        );
        for (const other of others) mayNotice(other, victim.id);
        return loop.after(duration, () => network.heal());
      case 'kills':
        if (!victim.process.alive) return;
        victim.process.die();
        victim.member.runs.clear();
        network.reset(victim.id);
        for (const other of others) mayNotice(other, victim.id);
        return loop.after(duration, () => victim.start());
      case 'exclusions':
        this.#setMembers(others.map(({ id }) => id));
        return loop.after(duration, () => this.#setMembers(IDS));
    }
  }

  #setMembers(members: readonly NodeId[]): void {
    for (const node of this.nodes) {
      this.loop.after(10 * node.id, () => {
        for (const id of IDS)
          if (!node.members.includes(id) || !members.includes(id)) this.#excludedAt.set(id, this.loop.now);
        node.members = members;
      });
    }
  }

  /** The origin waits neither for a node that it does not count as a member, nor beyond the life of an offer. */
  checkLocks(): void {
    const { now } = this.loop;
    for (const { id, member } of this.nodes) {
      for (const [{ origin: from, offer }, { rows }] of member.runs) {
        if (rows.at(-1)?.isReportedUndone !== true) continue;
        const origin = this.nodes[from - 1];
        const withdrawnAt = origin.origin.withdrawnAt.get(offer.name) ?? Infinity;
        const wasExcluded = [id, from].some((one) => (this.#excludedAt.get(one) ?? -1) >= withdrawnAt);
        const hasRestarted = !offer.name.startsWith(`open:${from}:${origin.process.life}:`);
        check(
          !origin.peers().includes(id) || wasExcluded || hasRestarted || now - withdrawnAt >= OFFER_LIFETIME,
          'unnoticed: a head start locks rows whose rollback the client knows of',
        );
      }
    }
  }

  runUntil(time: number): void {
    while (this.loop.now < time && this.loop.step()) this.checkLocks();
  }
}

export function runSeed(seed: number, scene: Scene): { broken: string | undefined; counts: Counts } {
  const world = new World(seed);
  const { rng, nodes, counts, loop } = world;
  const faults = SCENES.filter((one) => one !== 'calm' && one !== 'all').filter(
    (one) => scene === 'all' || one === scene,
  );
  try {
    while (loop.now < DURATION) {
      world.runUntil(loop.now + rng.wait(scene === 'losses' ? 100 : 1000));
      if (faults.length > 0) world.inject(rng.pick(faults));
    }
    world.runUntil(loop.now + 2 * OFFER_LIFETIME);
    for (const { origin } of nodes) origin.beginsTransactions = false;
    world.runUntil(loop.now + AFTERMATH);
    for (const { origin, member } of nodes) {
      check(origin.held.size === 0, 'progress: a reply is held for good');
      check(member.runs.size === 0, 'leftover: a head start is still open');
      check(!origin.core.needsTicks && !member.core.needsTicks, 'leftover: an offer is still remembered');
    }
    const limit = { calm: PROMPT, exclusions: PROMPT, losses: OFFER_LIFETIME }[scene as string];
    check(counts.longestDelay < (limit ?? OFFER_LIFETIME + PROMPT), 'progress: a reply is held for too long');
    return { broken: undefined, counts };
  } catch (error) {
    if (error instanceof BrokenRule) return { broken: error.message, counts };
    throw error;
  }
}
