import { Session } from '../session.ts';
import type { Target } from '../target.ts';
import { prepareObserver, readContents, removalOf } from './contents.ts';

export interface Client {
  readonly session: Session;
  readonly pid: string;
  readonly node: number;
  readonly asSuperuser: boolean;
}

/** One database of a target, which runs one pair at a time. It reuses sessions, because new ones are slow. */
export class Database {
  readonly #target: Target;
  readonly #observers = new Map<number, Session>();
  readonly #clients = new Set<Client>();
  readonly #taken = new Set<Client>();

  constructor(target: Target) {
    this.#target = target;
  }

  /** Returns an idle session, which is not returned again before `release`. */
  async take(node: number, asSuperuser: boolean): Promise<Client> {
    let client = [...this.#clients].find(
      (one) => one.node === node && one.asSuperuser === asSuperuser && !this.#taken.has(one),
    );
    if (client === undefined) {
      const url = new URL(this.#target.uri(node));
      if (asSuperuser) url.username = new URL(this.#target.superuser).username;
      const session = await Session.open(url.href);
      const [pid] = await session.rows('SELECT pg_backend_pid()');
      client = { session, pid, node, asSuperuser };
    }
    this.#clients.add(client);
    this.#taken.add(client);
    return client;
  }

  release(): void {
    this.#taken.clear();
  }

  /** Returns a superuser's session that bypasses the node's proxy. */
  async observer(node: number): Promise<Session> {
    const known = this.#observers.get(node);
    if (known !== undefined) return known;
    const session = await Session.open(this.#target.servers[node - 1]);
    this.#observers.set(node, session);
    await prepareObserver(session);
    return session;
  }

  contents(nodes: readonly number[], prefix: string): Promise<string[][]> {
    return Promise.all(nodes.map(async (node) => await readContents(await this.observer(node), prefix)));
  }

  /**
   * Tries to drop the objects of a run, to keep the catalogs small. That can fail if the run left a reference to a
   * dropped object. No later run uses the same names.
   */
  async remove(prefix: string): Promise<void> {
    const { session } = await this.take(1, true);
    await session.send({ query: await removalOf(await this.observer(1), prefix) });
    this.release();
  }

  /** Closes the sessions on one node, or all of them. */
  disconnect(only?: number): void {
    for (const client of this.#clients) {
      if (client.node !== (only ?? client.node)) continue;
      client.session.destroy();
      this.#clients.delete(client);
    }
    for (const [node, session] of this.#observers) {
      if (node !== (only ?? node)) continue;
      session.destroy();
      this.#observers.delete(node);
    }
  }
}
