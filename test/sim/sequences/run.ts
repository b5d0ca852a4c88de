import type { Statement } from '../../../src/features/sequences/core/turns.ts';
import type { Need, Position } from '../../../src/features/sequences/core/types.ts';
import { Rng } from '../rng.ts';
import { Cluster, type Node } from './cluster.ts';
import { CACHED, FIRST, OIDS } from './server.ts';

/**
 * - calm: short statements. No value may be skipped or repeated, even after a rollback.
 * - quiet: as calm, but with long pauses, so that the last values need no new reservation.
 * - reading: as quiet, but some statements read positions for long. They may see only those of values taken.
 * - watched: as blocked, with long readers. A statement that begins after one has ended gets values above what it saw.
 * - blocked: some statements run for long, but take few values. No commit may fail.
 * - bulk: long statements take many values, and some statements are unforeseen.
 * - faults: as bulk, with crashes, lost messages, failed reservations and locked sequences.
 */
export const SCENES = ['calm', 'quiet', 'reading', 'blocked', 'watched', 'bulk', 'faults'] as const;
type Scene = (typeof SCENES)[number];

export const isCalm = (scene: Scene): boolean => scene === 'calm' || scene === 'quiet' || scene === 'reading';

const [DURATION, GRACE] = [2500, 30_000];

interface Transaction {
  readonly since: number;
  readonly locks: Set<number>;
  /** Each value, with the highest one that was acknowledged before its statement began. */
  readonly values: { oid: number; position: Position; above: Position }[];
}

class Run {
  readonly cluster: Cluster;
  readonly committed = new Map(OIDS.map((oid) => [oid, new Set<Position>()]));
  readonly taken = new Map<number, Position[]>(OIDS.map((oid) => [oid, []]));
  /** The number of clients of each node that are in a transaction. */
  readonly active = new Map<Node, number>();
  /** The highest committed position of each sequence. */
  readonly highest = new Map(OIDS.map((oid) => [oid, 0n]));
  /** The highest position of each sequence that a committed transaction has read. */
  readonly read = new Map(OIDS.map((oid) => [oid, 0n]));
  readonly #scene: Scene;
  readonly #rng: Rng;

  constructor(seed: number, scene: Scene) {
    [this.#scene, this.#rng] = [scene, new Rng(seed)];
    this.cluster = new Cluster(this.#rng);
    for (const node of this.cluster.nodes) this.#connect(node);
    if (scene === 'faults') this.#injectFaults();
  }

  #connect(node: Node): void {
    const clients = 1 + this.#rng.below(3);
    this.active.set(node, clients);
    for (let i = 0; i < clients; i++) this.#begin(node);
  }

  #injectFaults(): void {
    const { cluster } = this;
    const { loop, rng, nodes } = cluster;
    cluster.failureRate = rng.pick([0, 0, 0.003]);
    loop.after(DURATION, () => (cluster.failureRate = 0));
    // A new view also makes up for lost messages, so some runs lose messages after their last crash.
    const crashesEnd = rng.pick([DURATION / 2, DURATION]);
    const crash = (): void => {
      const node = rng.pick(nodes);
      node.process.die();
      this.active.set(node, 0);
      loop.after(rng.wait(50), () => {
        cluster.exclude(node);
        loop.after(rng.wait(200), () => {
          cluster.admit(node);
          this.#connect(node);
          if (loop.now < crashesEnd) loop.after(rng.wait(300), crash);
        });
      });
    };
    loop.after(rng.wait(300), crash);
    const [{ server }, oid] = [rng.pick(nodes), rng.pick(OIDS)];
    loop.after(rng.below(DURATION), () => {
      server.blocked.add(oid);
      loop.after(rng.wait(60), () => server.blocked.delete(oid));
    });
  }

  #begin(node: Node): void {
    const { loop } = this.cluster;
    if (loop.now > DURATION) return void this.active.set(node, this.active.get(node)! - 1);
    node.after(this.#rng.wait(this.#scene === 'quiet' || this.#scene === 'reading' ? 1000 : 4), () => {
      if (this.#scene === 'reading' && this.#rng.chance(0.4)) return this.#read(node);
      if ((this.#scene === 'watched' || this.#scene === 'faults') && this.#rng.chance(0.005)) return this.#read(node);
      const transaction: Transaction = { since: loop.now, locks: new Set(), values: [] };
      node.server.locks.add(transaction.locks);
      this.#statement(node, transaction);
    });
  }

  #read(node: Node): void {
    const [oid, isAll] = [this.#rng.pick(OIDS.filter((one) => one !== CACHED)), this.#rng.chance(0.3)];
    const oids = isAll ? [] : [oid];
    const [least, since] = [this.highest.get(oid)!, this.cluster.loop.now];
    const isExact = this.#scene === 'reading';
    let seen = 0n;
    const step = (left: number): void =>
      node.after(this.#rng.wait(20), () => {
        const position = node.server.positions.get(oid)!;
        if (isExact && (position < least || (position !== FIRST && !this.taken.get(oid)!.includes(position))))
          throw new Error(`position: ${position} of sequence ${oid} was read after ${least} had committed`);
        if (position > seen) seen = position;
        if (left > 1) return step(left - 1);
        node.turns.check({ uses: [], altered: [], hasRead: true, since, cachedSince: since }, () => {
          if (this.#scene === 'watched' && seen > this.read.get(oid)!) this.read.set(oid, seen);
          this.#begin(node);
        });
        node.turns.end(statement);
      });
    const read = new Map(oids.map((one) => [one, false]));
    const need: Need = { oids, read, readsAny: isAll, takesAny: false, isExact: true, isBulk: false };
    const statement = node.turns.begin(need, () => step(isExact ? 60 : 15));
  }

  #statement(node: Node, transaction: Transaction): void {
    const [rng, isWild] = [this.#rng, this.#scene === 'bulk' || this.#scene === 'faults'];
    const oids = OIDS.filter(() => rng.chance(0.5));
    const isLong = !isCalm(this.#scene) && rng.chance(0.02);
    const [isMany, isUnforeseen] = [isWild && rng.chance(isLong ? 0.7 : 0.02), isWild && rng.chance(0.005)];
    const isAll = !isUnforeseen && rng.chance(0.05);
    const need: Need = {
      oids: isAll || isUnforeseen ? [] : oids,
      read: new Map(),
      readsAny: false,
      takesAny: isAll,
      isExact: isAll || isMany,
      isBulk: isMany && rng.chance(0.3),
    };
    const [above, read] = [new Map(this.highest), new Map(this.read)];
    const step = (left: number): void =>
      node.after(isLong ? rng.wait(40) : rng.wait(0.4), () => {
        const mayTake = !oids.some((oid) => node.server.blocked.has(oid));
        for (const oid of mayTake ? oids : []) {
          transaction.locks.add(oid);
          for (const position of node.server.nextval(oid, isMany ? 1 + rng.below(400) : 1)) {
            if (position <= read.get(oid)!) throw new Error(`read: ${position} of ${oid} follows ${read.get(oid)}`);
            transaction.values.push({ oid, position, above: above.get(oid)! });
            this.taken.get(oid)!.push(position);
          }
        }
        if (left > 1) return step(left - 1);
        // The probe of a single statement follows it at once, and the turn ends with the probe's answer.
        if (rng.chance(0.5)) return this.#end(node, transaction, statement);
        node.turns.end(statement);
        node.after(rng.wait(1), () =>
          rng.chance(0.3) ? this.#statement(node, transaction) : this.#end(node, transaction),
        );
      });
    const statement = node.turns.begin(need, () => step(isLong ? 10 : 1));
  }

  #end(node: Node, transaction: Transaction, statement?: Statement): void {
    const { since, locks } = transaction;
    const finish = (): void => {
      if (statement !== undefined) node.turns.end(statement);
      node.server.locks.delete(locks);
      this.#begin(node);
    };
    if (this.#rng.chance(0.1)) return finish();
    const uses = [...locks].map((oid) => ({
      oid,
      file: oid,
      position: node.server.positions.get(oid)!,
      wasSet: false,
    }));
    node.after(this.#rng.wait(0.3), () => {
      node.turns.check({ uses, altered: [], hasRead: false, since, cachedSince: since }, (lost) =>
        node.after(this.#rng.wait(2), () => {
          if (lost === undefined) this.#commit(transaction);
          finish();
        }),
      );
      if (statement !== undefined) node.turns.end(statement, uses);
    });
  }

  #commit({ values }: Transaction): void {
    for (const { oid, position, above } of values) {
      const committed = this.committed.get(oid)!;
      if (committed.has(position)) throw new Error(`unique: ${position} of sequence ${oid} has committed twice`);
      committed.add(position);
      if (oid !== CACHED && position <= above)
        throw new Error(`order: ${position} of sequence ${oid} follows ${above}`);
      if (position > (this.cluster.reservations.get(oid)?.position ?? 0n))
        throw new Error(`reserved: ${position} of sequence ${oid} has committed beyond the reservation`);
      if (position > this.highest.get(oid)!) this.highest.set(oid, position);
    }
  }
}

export interface Outcome {
  /** The rule that the run has broken, followed by a colon and the details. */
  readonly broken: string | undefined;
  readonly counts: Cluster['counts'];
}

export function runSeed(seed: number, scene: Scene): Outcome {
  const { cluster, active, taken, highest } = new Run(seed, scene);
  const { loop, counts } = cluster;
  const outcome = (broken?: string): Outcome => ({ broken, counts });
  try {
    while (loop.now < DURATION + GRACE && loop.step());
  } catch (error) {
    return outcome((error as Error).message);
  }
  if ([...active.values()].some((clients) => clients > 0)) return outcome('progress: a client still waits');
  if (loop.now >= DURATION + GRACE) return outcome('rest: the nodes keep working without a client');
  if (scene !== 'bulk' && scene !== 'faults' && counts.lost > 0) return outcome('commits: a commit has failed');
  for (const oid of isCalm(scene) ? OIDS.filter((one) => one !== CACHED) : [])
    if (taken.get(oid)!.some((position, at) => position !== 3n + 2n * BigInt(at)))
      return outcome('gapless: a value is missing');
  for (const { server } of cluster.nodes)
    for (const [oid, position] of scene === 'faults' ? [] : highest)
      if (oid !== CACHED && position > server.positions.get(oid)!) return outcome(`follows: sequence ${oid} lags`);
  return outcome();
}
