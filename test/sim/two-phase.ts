import type { Finished, FinishRequest } from '../../src/cluster/core/finisher.ts';
import type { ClientName } from '../../src/commit/core/types.ts';
import type { Gid } from '../../src/runtime/ids.ts';
import type { SimNode } from './node.ts';
import { Violation } from './trace.ts';
import type { World } from './world.ts';

const keyOf = ({ id, run }: SimNode, gid: Gid): string => `${id} ${run} ${gid}`;

/** Ends client-prepared transactions after a random delay, through any node, and sometimes through two at once. */
export class TransactionManager {
  /** Whether clients still prepare transactions. */
  isActive = true;
  /** While this is true, the manager ends no transactions. */
  isAway = false;
  readonly #world: World;
  readonly #requests = new Map<string, FinishRequest>();
  readonly #succeeded = new Set<Gid>();

  constructor(world: World) {
    this.#world = world;
  }

  /** Decides whether the client prepares this transaction, and if so returns a name. Names are few, so some collide. */
  draw(gid: Gid): ClientName | undefined {
    const { rng, settings, oracle } = this.#world;
    if (!this.isActive || !rng.chance(settings.twoPhase)) return undefined;
    oracle.clientPrepared.asked.add(gid);
    return { name: `x${rng.below(8)}`, owner: 'app' };
  }

  onPrepared({ gid, name }: { readonly gid: Gid; readonly name: string }): void {
    const { rng, loop, hasFaults } = this.#world;
    loop.after(rng.between(0, rng.pick(hasFaults ? [10, 300, 2000] : [10, 100])), () => this.#finish(gid, name));
  }

  #finish(gid: Gid, name: string): void {
    const { rng, loop, oracle, nodes, settings } = this.#world;
    if (!oracle.clientPrepared.open.has(gid)) return;
    loop.after(rng.pick([1, 30, 100]), () => this.#finish(gid, name));
    const node = rng.pick(nodes);
    if (this.isAway || !node.process.alive) return;
    loop.in(node.process, 0.1, () => {
      if (this.#requests.has(keyOf(node, gid)) || !node.core.logState.clientPrepared.has(gid)) return;
      const [commit, everywhere] = [rng.chance(0.7), rng.chance(settings.everywhere)];
      const request: FinishRequest = { type: 'finish', gid, name, commit, everywhere };
      this.#requests.set(keyOf(node, gid), request);
      node.feed(request);
    });
  }

  finished(node: SimNode, { gid, outcome }: Finished): void {
    const { oracle, nodes } = this.#world;
    const request = this.#requests.get(keyOf(node, gid));
    if (request === undefined) throw new Violation('one answer', `nobody waits for the end of ${gid}`);
    this.#requests.delete(keyOf(node, gid));
    const statement = request.commit ? 'COMMIT PREPARED' : 'ROLLBACK PREPARED';
    const result = outcome.type === 'committed' ? 'done' : outcome.error.sqlstate;
    this.#world.count(`${statement} ${result}`);
    const isDenied = result === '42704' || (result === '55000' && oracle.clientPrepared.isWithHolder(gid));
    if (isDenied && oracle.clientPrepared.open.has(gid))
      throw new Violation('I8', `${statement} ${gid} fails with ${result}`);
    if (outcome.type !== 'committed') return;
    if (oracle.clientPrepared.ended.get(gid) !== request.commit || this.#succeeded.has(gid))
      throw new Violation('I6', `${statement} ${gid} succeeds on node ${node.id}, and another statement has ended it`);
    this.#succeeded.add(gid);
    for (const id of [node.id, ...(request.everywhere ? node.core.logState.members.keys() : [])])
      if (!oracle.hasAll(nodes[id - 1].postgres, outcome.index))
        throw new Violation('visibility', `${statement} ${gid} is answered, and node ${id} lacks it`);
  }
}
