import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import { parseGid } from '../gid.ts';
import type { ClientName, LogCommand, Members, Rejection } from './types.ts';

/** A client-prepared transaction: a client has run PREPARE TRANSACTION, but not yet COMMIT or ROLLBACK PREPARED. */
export interface ClientPrepared extends ClientName {
  readonly gid: Gid;
  readonly database: string;
  /** The index of the PARK entry, which records the client's PREPARE TRANSACTION in the decision log. */
  readonly index: LogIndex;
  readonly time: number;
  readonly isSerializable: boolean;
  /**
   * The nodes on which the transaction is prepared. They are the nodes that were members when the log recorded its
   * PREPARE TRANSACTION (the PARK entry), except those whose data has since been replaced.
   */
  readonly holders: readonly NodeId[];
}

export interface ClientPreparedSnapshot {
  readonly transactions: readonly ClientPrepared[];
  readonly lacked: readonly (readonly [NodeId, LogIndex])[];
}

export const hasHolderAmong = ({ holders }: ClientPrepared, members: Members): boolean =>
  holders.some((node) => members.has(node));

/**
 * The client-prepared transactions according to the log (docs/reference/two-phase.md). They outlive epochs, so a node
 * can become a member without having such a transaction prepared. That node's PostgreSQL then has no locks on the
 * transaction's rows. Two rules protect the rows instead:
 *
 * - While the transaction is prepared, every commit needs the vote of a *holder*, a node that has it prepared. A holder
 *   votes against conflicting transactions.
 * - After the COMMIT entry, a member that was not a holder must fetch and commit the transaction before it commits
 *   transactions of its own.
 */
export class ClientPreparedTransactions {
  readonly #transactions: Map<Gid, ClientPrepared>;
  /**
   * When the log commits a client-prepared transaction, some members may not have it prepared, and must fetch its
   * changes. Maps each such member to the index of the latest COMMIT that it lacked in its current epoch.
   */
  readonly #lacked: Map<NodeId, LogIndex>;

  constructor(snapshot?: ClientPreparedSnapshot) {
    this.#transactions = new Map(snapshot?.transactions.map((one) => [one.gid, one]));
    this.#lacked = new Map(snapshot?.lacked);
  }

  /** Returns the state for a log snapshot, or undefined if the state is empty. */
  snapshot(): ClientPreparedSnapshot | undefined {
    if (this.#transactions.size + this.#lacked.size === 0) return undefined;
    return { transactions: this.list(), lacked: [...this.#lacked] };
  }

  /** Returns the client-prepared transactions, oldest first. */
  list(): readonly ClientPrepared[] {
    return [...this.#transactions.values()];
  }

  get(gid: Gid): ClientPrepared | undefined {
    return this.#transactions.get(gid);
  }

  has(gid: Gid): boolean {
    return this.#transactions.has(gid);
  }

  named(name: string): ClientPrepared | undefined {
    return this.list().find((one) => one.name === name);
  }

  heldBy(node: NodeId): readonly ClientPrepared[] {
    return this.list().filter(({ holders }) => holders.includes(node));
  }

  lackedBy(node: NodeId): LogIndex | undefined {
    return this.#lacked.get(node);
  }

  /**
   * Rejects a commit by `origin` that could overwrite the rows of a client-prepared transaction. Normally that
   * transaction's locks prevent this, but in two cases they do not, even if every member has voted:
   *
   * - The log has committed the client-prepared transaction, but the origin does not have its changes yet. `committed`
   *   is the log index up to which the origin had committed.
   * - No current member has the transaction prepared.
   */
  checkWriter(origin: NodeId, committed: number, members: Members): Rejection | undefined {
    const index = this.#lacked.get(origin);
    if (index !== undefined && committed < index) return { type: 'origin-lacks', index };
    for (const one of this.#transactions.values()) {
      // A transaction that is no longer prepared on any node can never commit, so its rows need no protection.
      if (one.holders.length > 0 && !hasHolderAmong(one, members)) return holdersAway(one);
    }
    return undefined;
  }

  /**
   * Whether all client-prepared SERIALIZABLE transactions ran on `node`, and are still prepared there. Only then does
   * that node's PostgreSQL know what they have read. Without that knowledge it cannot detect serialization conflicts
   * with them.
   */
  areReadsKnownTo(node: NodeId): boolean {
    return this.list().every(
      ({ isSerializable, gid, holders }) => !isSerializable || (parseGid(gid)?.node === node && holders.includes(node)),
    );
  }

  add(index: LogIndex, command: Extract<LogCommand, { type: 'park' }>, members: Members): void {
    const { gid, name, owner, database, time, isSerializable } = command;
    const holders = [...members.keys()];
    this.#transactions.set(gid, { gid, name, owner, database, index, time, isSerializable, holders });
  }

  commit(index: LogIndex, gid: Gid, members: Members): void {
    const transaction = this.remove(gid);
    for (const node of members.keys()) if (!transaction.holders.includes(node)) this.#lacked.set(node, index);
  }

  remove(gid: Gid): ClientPrepared {
    const transaction = this.#transactions.get(gid);
    if (transaction === undefined) throw new Error(`the log ends ${gid}, which is not client-prepared`);
    this.#transactions.delete(gid);
    return transaction;
  }

  /**
   * Applies the admission of a node. `lost` lists the client-prepared transactions that its PostgreSQL no longer has.
   * The commits that the node lacked need no more tracking, because a new member accepts no writes until it has all
   * earlier commits.
   */
  admit(node: NodeId, lost: readonly Gid[] = []): void {
    this.#lacked.delete(node);
    for (const one of this.heldBy(node).filter(({ gid }) => lost.includes(gid)))
      this.#transactions.set(one.gid, { ...one, holders: one.holders.filter((holder) => holder !== node) });
  }
}

export const holdersAway = ({ name, holders }: ClientPrepared): Rejection => ({
  type: 'holders-away',
  name,
  nodes: holders,
});
