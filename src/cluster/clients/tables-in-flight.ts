import { changedNames } from '../../replication/decode/changed-names.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { WordHashes } from '../../sql/side-effects.ts';
import { TableFilter } from '../../sql/table-filter.ts';
import type { NodeCore } from '../core/node-core.ts';

type Core = Pick<NodeCore, 'reads' | 'coordinator' | 'isInProgress'>;

/** Knows which tables the commits in flight change, so that statements about other tables need not wait. */
export class TablesInFlight {
  readonly #core: () => Core;
  /** A transaction without an entry may change any table. */
  readonly #tables = new Map<Gid, WordHashes>();
  readonly #filter = new TableFilter();
  /** The version of the commits in flight for which the filter was built. */
  #version: number | undefined;

  constructor(core: () => Core) {
    this.#core = core;
  }

  get filter(): TableFilter {
    const { reads, coordinator } = this.#core();
    const version = reads.originFirst.isAhead ? Infinity : reads.inFlight.version;
    if (version === this.#version) return this.#filter;
    this.#version = version;
    this.#filter.clear();
    if (version === Infinity) this.#filter.add(undefined);
    for (const unit of reads.inFlight.gids())
      for (const gid of coordinator.gidsToCommit(unit)) this.#filter.add(this.#tables.get(gid));
    return this.#filter;
  }

  /** `data` has the transaction's records, unless it is large. */
  record(gid: Gid, data: Uint8Array | undefined): void {
    const names = data && changedNames(Buffer.from(data.buffer, data.byteOffset, data.length));
    if (names !== undefined) this.#tables.set(gid, names);
  }

  removeFinished(): void {
    const core = this.#core();
    for (const gid of this.#tables.keys()) if (!core.isInProgress(gid)) this.#tables.delete(gid);
  }
}
