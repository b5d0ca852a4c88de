import { TurnArbiter } from '../../../src/features/sequences/core/arbiter.ts';
import { DatabaseTurns, type TurnEffects } from '../../../src/features/sequences/core/turns.ts';
import { arbiterOf, isForArbiter } from '../../../src/features/sequences/core/types.ts';
import type { FromArbiter, Reservation, TurnEnvelope, View } from '../../../src/features/sequences/core/types.ts';
import type { Epoch, NodeId } from '../../../src/runtime/ids.ts';
import { Loop, Process } from '../loop.ts';
import type { Rng } from '../rng.ts';
import { isLater, OIDS, Server } from './server.ts';

export class Node {
  readonly id: NodeId;
  readonly process: Process;
  readonly server = new Server();
  turns!: DatabaseTurns;
  #view!: View;
  #arbiter: TurnArbiter | undefined;
  #timerAt = Infinity;
  readonly #cluster: Cluster;

  constructor(id: NodeId, cluster: Cluster) {
    [this.id, this.#cluster, this.process] = [id, cluster, new Process(`node ${id}`)];
  }

  start(view: View): void {
    const { loop, reservations } = this.#cluster;
    this.process.start();
    this.server.locks.clear();
    this.server.blocked.clear();
    this.#timerAt = Infinity;
    this.#view = view;
    for (const [oid, reservation] of reservations) this.server.store(oid, reservation);
    const node = { self: this.id, view: () => this.#view, now: () => loop.now, keepsOrder: () => true };
    this.turns = new DatabaseTurns(node, this.#effects());
    this.setView(view);
  }

  #effects(): TurnEffects {
    const { rng, counts } = this.#cluster;
    const query = <Result>(run: () => Result, answer: (result: Result) => void): void =>
      this.after(rng.wait(0.3), () => {
        const result = run();
        this.after(rng.wait(0.3), () => answer(result));
      });
    return {
      count: (event) => (counts[event] += 1),
      send: (to, message) => this.#cluster.send(this.id, to, message),
      move: (moves, answer) => query(() => moves.map((move) => this.server.move(move)), answer),
      describe: ({ oids, names, isAll }, answer) => {
        const wanted = isAll ? OIDS : [...new Set([...oids, ...names.map(Number)])];
        query(() => wanted.map((oid) => [oid, this.server.describe(oid)] as const), answer);
      },
      reserve: (reservations, answer) =>
        this.after(rng.wait(3), () => {
          const isCommitted = !rng.chance(this.#cluster.failureRate);
          if (isCommitted) for (const { oid, ...reservation } of reservations) this.#cluster.reserve(oid, reservation);
          this.after(rng.wait(1), () => answer(isCommitted));
        }),
    };
  }

  /** Runs an event, and then sets the timer. */
  after(delay: number, event: () => void): void {
    const { loop } = this.#cluster;
    loop.in(this.process, delay, () => {
      event();
      const at = Math.min(this.turns.wakeAt, this.#arbiter?.wakeAt ?? Infinity);
      if (at >= this.#timerAt) return;
      this.#timerAt = at;
      this.after(Math.max(1, at - loop.now), () => {
        if (this.#timerAt !== at) return;
        this.#timerAt = Infinity;
        this.#arbiter?.tick(loop.now);
        this.turns.advance();
      });
    });
  }

  setView(view: View): void {
    if (view.id < this.#view.id) return;
    for (const [oid, reservation] of this.#cluster.reservations) this.server.store(oid, reservation);
    this.#view = view;
    const send = (to: NodeId, message: TurnEnvelope): void => this.#cluster.send(this.id, to, message);
    this.#arbiter = arbiterOf(view) === this.id ? new TurnArbiter(view, send) : undefined;
    this.turns.onViewChanged();
  }

  receive(from: NodeId, message: TurnEnvelope): void {
    if (isForArbiter(message)) this.#arbiter?.onMessage(from, message, this.#cluster.loop.now);
    else this.turns.onMessage(message as TurnEnvelope<FromArbiter>);
  }
}

/** Three nodes, with links that keep the order of messages, and a decision log that is reduced to its results. */
export class Cluster {
  readonly loop = new Loop();
  readonly rng: Rng;
  readonly nodes = [1, 2, 3].map((id) => new Node(id as NodeId, this));
  readonly reservations = new Map<number, Reservation>();
  readonly counts = { received: 0, parked: 0, lost: 0 };
  /** The probability that a message is lost, or that a reservation fails. */
  failureRate = 0;
  #view: View = { id: 1, members: new Map([1, 2, 3].map((id) => [id as NodeId, 1 as Epoch])) };
  readonly #arrivals = new Map<string, number>();

  constructor(rng: Rng) {
    this.rng = rng;
    for (const node of this.nodes) node.start(this.#view);
  }

  send(from: NodeId, to: NodeId, message: TurnEnvelope): void {
    if (from !== to && this.rng.chance(this.failureRate)) return;
    const { now } = this.loop;
    const at = Math.max(
      now + (from === to ? 0 : this.rng.wait(0.5)),
      (this.#arrivals.get(`${from} ${to}`) ?? 0) + 1e-6,
    );
    this.#arrivals.set(`${from} ${to}`, at);
    this.nodes[to - 1].after(at - now, () => this.nodes[to - 1].receive(from, message));
  }

  reserve(oid: number, reservation: Reservation): void {
    if (isLater(reservation, this.reservations.get(oid))) this.reservations.set(oid, reservation);
    for (const node of this.nodes)
      node.after(this.rng.wait(2), () => {
        node.server.store(oid, reservation);
        node.turns.changed([String(oid)]);
      });
  }

  exclude(node: Node): void {
    this.#changeView((members) => members.delete(node.id));
  }

  admit(node: Node): void {
    this.#changeView((members) => members.set(node.id, (this.#view.id + 1) as Epoch));
    node.start(this.#view);
  }

  #changeView(change: (members: Map<NodeId, Epoch>) => void): void {
    const members = new Map(this.#view.members);
    change(members);
    const view = (this.#view = { id: this.#view.id + 1, members });
    for (const node of this.nodes) node.after(this.rng.wait(5), () => node.setView(view));
  }
}
