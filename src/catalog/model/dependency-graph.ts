import { Multimap } from '../../runtime/multimap.ts';
import { forEachPaced } from '../../runtime/pace.ts';

/**
 * Records which objects of a schema use which others. A property such as "may write" passes from an object to all its
 * users. A search takes time in proportion to the edges that it follows, and does not block the event loop.
 */
export class DependencyGraph<Vertex> {
  readonly #users = new Multimap<Vertex, Vertex>();

  add(user: Vertex, used: Vertex): void {
    this.#users.add(used, user);
  }

  /** Returns the given objects and their direct and indirect users. */
  async reaching(objects: Iterable<Vertex>): Promise<Set<Vertex>> {
    return new Set((await this.spread(Array.from(objects, (object) => [object, true]))).keys());
  }

  /** Like `reaching`, but gives each user the label of the nearest labeled object. */
  async spread<Label>(labels: Iterable<readonly [Vertex, Label]>): Promise<Map<Vertex, Label>> {
    const found = new Map(labels);
    await forEachPaced(found, ([used, label]) => {
      for (const user of this.#users.get(used)) if (!found.has(user)) found.set(user, label);
    });
    return found;
  }
}
