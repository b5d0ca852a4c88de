import type { CoordinatorOutcome } from '../../src/commit/core/coordinator.ts';
import type { Gid } from '../../src/runtime/ids.ts';
import type { SimNode } from './node.ts';
import { Violation } from './trace.ts';

/** The part of the oracle that tracks and checks client-prepared transactions. */
export class ClientPreparedOracle {
  /** The transactions for which a client has sent PREPARE TRANSACTION. */
  readonly asked = new Set<Gid>();
  /**
   * The transactions that the log has not ended yet, each with the name that its client gave it and the nodes that had
   * it prepared at the PARK entry.
   */
  readonly open = new Map<Gid, { readonly name: string; readonly holders: readonly number[] }>();
  /** The transactions that the log has ended. The value is true for a commit. */
  readonly ended = new Map<Gid, boolean>();
  readonly #nodes: () => readonly SimNode[];

  constructor(nodes: () => readonly SimNode[]) {
    this.#nodes = nodes;
  }

  prepare(gid: Gid, name: string, holders: readonly number[]): void {
    if (this.ended.has(gid) || [...this.open.values()].some((one) => one.name === name))
      throw new Violation('one PARK', `${gid} is parked twice, or "${name}" is in use`);
    this.open.set(gid, { name, holders });
  }

  end(gid: Gid, commit: boolean): void {
    if (!this.open.delete(gid)) throw new Violation('one end', `the log ends ${gid}, which is not parked`);
    if (commit && !this.isSomewhere(gid)) throw new Violation('I2', `the log commits ${gid}, which no node has`);
    this.ended.set(gid, commit);
  }

  isSomewhere(gid: Gid): boolean {
    return this.#nodes().some(({ postgres }) => postgres.prepared.has(gid));
  }

  /**
   * Whether a member at the PARK entry still has the transaction prepared. A node that voted and was excluded before
   * that entry may have it too, but the cluster cannot rely on that.
   */
  isWithHolder(gid: Gid): boolean {
    const holders = this.open.get(gid)?.holders ?? [];
    return this.#nodes().some(({ id, postgres }) => holders.includes(id) && postgres.prepared.has(gid));
  }

  rolledBack(node: number, gid: Gid): void {
    if (this.open.get(gid)?.holders.includes(node) === true)
      throw new Violation('I8', `node ${node} rolls back ${gid}, which is parked`);
  }

  /**
   * Checks the answer to PREPARE TRANSACTION. If the transaction has been rolled back since, either answer is valid.
   */
  answered(gid: Gid, outcome: CoordinatorOutcome['type']): void {
    if (outcome === 'unknown' || this.ended.get(gid) === false) return;
    if ((this.open.has(gid) || this.ended.has(gid)) !== (outcome === 'committed'))
      throw new Violation('I6', `PREPARE TRANSACTION of ${gid} is answered as ${outcome}`);
  }
}
