import { LRUCache } from 'lru-cache';
import { entriesBetween, joinExtents, type Extent, type LoadedExtent } from './wal-extent.ts';

/** Limits in bytes for the extents with their transaction IDs, and for the extents' records. */
export interface WalIndexLimits {
  readonly extents: number;
  readonly entries: number;
}

const LIMITS: WalIndexLimits = { extents: 4 * 1024 * 1024, entries: 4 * 1024 * 1024 };
/** The approximate bytes that the objects of a cache entry take. */
const OVERHEAD = 400;
/** Adjacent extents are joined while they cover at most this many bytes of WAL. Most commits add far less. */
const JOINED_SPAN = 32n * 1024n;

/**
 * Remembers which transactions wrote in each part of a server's WAL that has been parsed, and the records of the most
 * recently used parts. Flushed WAL never changes, so nothing becomes stale. A part that was evicted is read again.
 */
export class WalIndex {
  /** The extents in the order of their LSNs. They do not overlap, but there can be gaps. */
  readonly #sorted: Extent[] = [];
  readonly #extents: LRUCache<Extent, true>;
  readonly #entries: LRUCache<Extent, Buffer>;

  constructor(limits = LIMITS) {
    this.#entries = new LRUCache({ maxSize: limits.entries, sizeCalculation: ({ length }) => OVERHEAD + length });
    this.#extents = new LRUCache({
      maxSize: limits.extents,
      // LRUCache would reject a larger size without calling `dispose`.
      sizeCalculation: (_, { xids }) => Math.min(OVERHEAD + xids.byteLength, limits.extents),
      dispose: (_, extent) => {
        this.#sorted.splice(this.#search(extent.start), 1);
        this.#entries.delete(extent);
      },
    });
  }

  /** Returns the extent that contains an LSN or, if there is none, the next extent. */
  find(position: bigint): Extent | undefined {
    return this.#sorted.at(this.#search(position));
  }

  /** Returns the extent with its records, unless they were evicted. */
  load(extent: Extent): LoadedExtent | undefined {
    const entries = this.#entries.get(extent);
    return entries && { start: extent.start, end: extent.end, xids: extent.xids, entries };
  }

  /** Adds an extent, which replaces the parts of other extents that it overlaps. */
  add(added: LoadedExtent): void {
    for (let old = this.find(added.start); old !== undefined && old.start < added.end; old = this.find(added.start)) {
      const loaded = this.load(old);
      this.#extents.delete(old);
      for (const part of [
        { ...old, end: added.start },
        { ...old, start: added.end },
      ])
        if (part.start < part.end) this.#insert(part, loaded && entriesBetween(loaded, part.start, part.end));
    }
    const joined = this.#joinPrevious(added);
    this.#insert(joined, joined.entries);
  }

  #joinPrevious(added: LoadedExtent): LoadedExtent {
    const previous = this.find(added.start - 1n);
    if (previous?.end !== added.start || added.end - previous.start > JOINED_SPAN) return added;
    const loaded = this.load(previous);
    if (loaded === undefined) return added;
    this.#extents.delete(previous);
    return joinExtents(loaded, added);
  }

  #insert({ start, end, xids }: Extent, entries: Buffer | undefined): void {
    const extent = { start, end, xids };
    this.#sorted.splice(this.#search(start), 0, extent);
    this.#extents.set(extent, true);
    if (entries !== undefined) this.#entries.set(extent, entries);
  }

  /** Returns the index of the first extent that ends after an LSN. */
  #search(position: bigint): number {
    let low = 0;
    for (let high = this.#sorted.length; low < high;) {
      const middle = (low + high) >>> 1;
      if (this.#sorted[middle].end > position) high = middle;
      else low = middle + 1;
    }
    return low;
  }
}

/** Gives the connections to all databases of a server the same WalIndex. */
export class SharedWalIndex {
  readonly #limits: WalIndexLimits;
  #current: { readonly startTime: string; readonly index: WalIndex } | undefined;

  constructor(limits = LIMITS) {
    this.#limits = limits;
  }

  /** A restarted server gets a new index, because it may be a copy or a backup with other WAL at the same LSNs. */
  of(startTime: string): WalIndex {
    if (this.#current?.startTime !== startTime) this.#current = { startTime, index: new WalIndex(this.#limits) };
    return this.#current.index;
  }
}
