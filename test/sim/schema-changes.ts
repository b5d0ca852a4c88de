import type { Gid, LogIndex } from '../../src/runtime/ids.ts';
import { Violation } from './trace.ts';

/** Checks that an absent node can repeat every schema change in the order of the log. */
export class SchemaChangeOracle {
  /** For each change, the log index that its origin had committed at its start, and the peers that replayed it. */
  readonly #changes = new Map<Gid, { readonly seen: LogIndex; readonly peers: Set<number> }>();
  #lastIndex = 0;

  has(gid: Gid): boolean {
    return this.#changes.has(gid);
  }

  begun(gid: Gid, seen: LogIndex): void {
    this.#changes.set(gid, { seen, peers: new Set() });
  }

  replayed(gid: Gid, node: number): void {
    this.#changes.get(gid)?.peers.add(node);
  }

  committed(gid: Gid, index: number, dependsOn: LogIndex, dataNodes: number): void {
    const change = this.#changes.get(gid);
    if (change === undefined) return;
    const { seen, peers } = change;
    if (peers.size + 1 < dataNodes && this.#lastIndex > (peers.size > 0 ? dependsOn : seen))
      throw new Violation('schema order', `no server has run ${gid} after the schema change at ${this.#lastIndex}`);
    this.#lastIndex = index;
  }
}
