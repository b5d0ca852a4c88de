import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import { parseGid } from '../gid.ts';
import type { ClientName, LogCommand, Members, Rejection } from './types.ts';

/** A transaction between its client's own PREPARE TRANSACTION and COMMIT PREPARED or ROLLBACK PREPARED. */
export interface Parked extends ClientName {
  readonly gid: Gid;
  readonly database: string;
  /** Of the PARK entry. */
  readonly index: LogIndex;
  readonly time: number;
  readonly isSerializable: boolean;
  /** The nodes that have it prepared: the members at the PARK entry, less those whose data were replaced since. */
  readonly holders: readonly NodeId[];
}

export interface ParkedSnapshot {
  readonly transactions: readonly Parked[];
  readonly lacked: readonly (readonly [NodeId, LogIndex])[];
}

export const hasHolderAmong = ({ holders }: Parked, members: Members): boolean =>
  holders.some((node) => members.has(node));

/**
 * What the log says of parked transactions (docs/reference/two-phase.md). They outlive their epochs, so a node can
 * become a member without having one, and nothing in its PostgreSQL keeps writers off those rows. Two rules do that
 * instead:
 *
 * - While the transaction is parked, every commit needs the vote of a holder, which a conflicting one does not get.
 * - After its COMMIT, a member that lacked it commits nothing of its own before it has brought the transaction in.
 */
export class ParkedTransactions {
  readonly #transactions: Map<Gid, Parked>;
  /** For each member, the last COMMIT in its epoch of a parked transaction that it did not hold. */
  readonly #lacked: Map<NodeId, LogIndex>;

  constructor(snapshot?: ParkedSnapshot) {
    this.#transactions = new Map(snapshot?.transactions.map((one) => [one.gid, one]));
    this.#lacked = new Map(snapshot?.lacked);
  }

  /** Undefined when there is nothing to remember. */
  snapshot(): ParkedSnapshot | undefined {
    if (this.#transactions.size + this.#lacked.size === 0) return undefined;
    return { transactions: this.list(), lacked: [...this.#lacked] };
  }

  /** Oldest first. */
  list(): readonly Parked[] {
    return [...this.#transactions.values()];
  }

  get(gid: Gid): Parked | undefined {
    return this.#transactions.get(gid);
  }

  has(gid: Gid): boolean {
    return this.#transactions.has(gid);
  }

  named(name: string): Parked | undefined {
    return this.list().find((one) => one.name === name);
  }

  heldBy(node: NodeId): readonly Parked[] {
    return this.list().filter(({ holders }) => holders.includes(node));
  }

  lackedBy(node: NodeId): LogIndex | undefined {
    return this.#lacked.get(node);
  }

  /** The two rules, for a transaction that all members voted for. `committed`: how far its origin had committed. */
  checkWriter(origin: NodeId, committed: number, members: Members): Rejection | undefined {
    const index = this.#lacked.get(origin);
    if (index !== undefined && committed < index) return { type: 'origin-lacks', index };
    for (const one of this.#transactions.values()) {
      // Without any holder it can never commit, so it needs no protection.
      if (one.holders.length > 0 && !hasHolderAmong(one, members)) return holdersAway(one);
    }
    return undefined;
  }

  /** Whether a node's PostgreSQL knows the reads of all parked SERIALIZABLE transactions, and so can judge others. */
  areJudgedBy(node: NodeId): boolean {
    return this.list().every(
      ({ isSerializable, gid, holders }) => !isSerializable || (parseGid(gid)?.node === node && holders.includes(node)),
    );
  }

  park(index: LogIndex, command: Extract<LogCommand, { type: 'park' }>, members: Members): void {
    const { gid, name, owner, database, time, isSerializable } = command;
    const holders = [...members.keys()];
    this.#transactions.set(gid, { gid, name, owner, database, index, time, isSerializable, holders });
  }

  commit(index: LogIndex, gid: Gid, members: Members): void {
    const parked = this.remove(gid);
    for (const node of members.keys()) if (!parked.holders.includes(node)) this.#lacked.set(node, index);
  }

  remove(gid: Gid): Parked {
    const parked = this.#transactions.get(gid);
    if (parked === undefined) throw new Error(`the log ends ${gid}, which is not parked`);
    this.#transactions.delete(gid);
    return parked;
  }

  /** A new member writes nothing before it has all earlier commits, so what it lacked until now is settled. */
  admit(node: NodeId, lost: readonly Gid[] = []): void {
    this.#lacked.delete(node);
    for (const one of this.heldBy(node).filter(({ gid }) => lost.includes(gid)))
      this.#transactions.set(one.gid, { ...one, holders: one.holders.filter((holder) => holder !== node) });
  }
}

export const holdersAway = ({ name, holders }: Parked): Rejection => ({ type: 'holders-away', name, nodes: holders });
