import { LEASE_TIMES } from '../../commit/core/lease-times.ts';
import type { NodeUser, RelationLock, TableUser } from '../../ports/migrations.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { NoLink, PendingRequests } from '../../runtime/pending-requests.ts';
import type { TableUsersMessage } from '../messages.ts';
import type { LocalNode, PeerSender, Replica } from '../ports.ts';

export interface TableUsersOptions {
  readonly self: NodeId;
  readonly node: () => LocalNode;
  readonly links: Pick<PeerSender, 'send'>;
  readonly replica: Pick<Replica, 'tableUsers'>;
  /** See `Listener.awaitRunningReads`. */
  readonly awaitRunningReads: (database: string) => Promise<void>;
  readonly log: Logger;
}

/** Asks all members which transactions hold conflicting locks on given tables, and answers the peers' requests. */
export class TableUsers {
  readonly #options: TableUsersOptions;
  readonly #waitsInProxy: (pid: number) => boolean;
  readonly #requests = new PendingRequests<readonly TableUser[]>();

  /**
   * `waitsInProxy` returns whether a backend's session waits for a lock in the proxy, where PostgreSQL cannot see it.
   */
  constructor(options: TableUsersOptions, waitsInProxy: (pid: number) => boolean) {
    this.#options = options;
    this.#waitsInProxy = waitsInProxy;
  }

  /**
   * Returns the transactions on all members that conflict with `locks`. Never rejects. A member that does not answer is
   * skipped. The migration then waits for that member's transactions later, during its replay there.
   */
  async find(database: string, locks: readonly RelationLock[]): Promise<NodeUser[]> {
    const members = [...this.#options.node().core.logState.members.keys()];
    const found = members.map(async (node) =>
      (await this.#findOn(node, database, locks)).map((user) => ({ ...user, node })),
    );
    return (await Promise.all(found)).flat();
  }

  async onMessage(from: NodeId, message: TableUsersMessage): Promise<void> {
    if (message.t === 'table-users') {
      this.#requests.onAnswer(from, message.id, message.users);
      return;
    }
    await this.#awaitEarlierReads(message.database);
    const users = await this.#findOn(this.#options.self, message.database, message.locks);
    this.#options.links.send(from, { t: 'table-users', id: message.id, users });
  }

  /**
   * A read that began before the migration was pending has no lease, and its backend may not have locked the table yet.
   * The migration's own node need not wait, because there such a read queues behind the migration's lock.
   */
  async #awaitEarlierReads(database: string): Promise<void> {
    const { node, awaitRunningReads, log } = this.#options;
    if (!node().core.leases.migrations.databases.includes(database)) return;
    await awaitRunningReads(database).catch((err: unknown) =>
      log.warn({ err, database }, 'could not wait for the reads that precede a migration'),
    );
  }

  async #findOn(node: NodeId, database: string, locks: readonly RelationLock[]): Promise<readonly TableUser[]> {
    const { self, replica, log } = this.#options;
    try {
      if (node !== self) return await this.#ask(node, database, locks);
      const users = await replica.tableUsers(database, locks);
      return users.map((user) => ({ ...user, isWaiting: user.isWaiting || this.#waitsInProxy(user.pid) }));
    } catch (error) {
      // A migration polls repeatedly, and the loss of a link has already been logged.
      const level = error instanceof NoLink ? 'debug' : 'warn';
      log[level]({ err: error, database }, `could not list the users of tables on node ${node}`);
      return [];
    }
  }

  #ask(node: NodeId, database: string, locks: readonly RelationLock[]): Promise<readonly TableUser[]> {
    const send = (id: number): boolean =>
      this.#options.links.send(node, { t: 'want-table-users', id, database, locks });
    return this.#requests.ask(node, LEASE_TIMES.tableUsersTimeout, send);
  }
}
