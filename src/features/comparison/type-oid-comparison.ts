import { setTimeout as sleep } from 'node:timers/promises';
import { TYPE_OIDS } from './chunk.ts';
import { compareChunk, type RangeReaders } from './compare-chunk.ts';
import type { ComparisonOptions, TypeOidDifference } from './types.ts';

const POLL_INTERVAL = 1000;
/** Milliseconds between a change of the members or databases and the comparison, which leaves that time to clients. */
const AFTER_CHANGE = 5000;
/** Milliseconds after which a difference is checked again, if `comparison.share` allows that. */
const RECHECK_AFTER = 30_000;
/** The bucket in which multimaster.digest_type_oids() sums up the row types of relations. */
const ROW_TYPES = '';
const MAX_NAMED_TYPES = 20;

/**
 * Compares the OIDs of this node's types with those of the other members: at intervals, and when the members or the
 * databases have changed, as after an upgrade or a reclone.
 */
export class TypeOidComparison {
  readonly #options: ComparisonOptions;
  readonly #readers: RangeReaders;
  readonly #signal: AbortSignal;
  #differences: readonly TypeOidDifference[] = [];

  constructor(options: ComparisonOptions, readers: RangeReaders, signal: AbortSignal) {
    this.#options = options;
    this.#readers = readers;
    this.#signal = signal;
  }

  get differences(): readonly TypeOidDifference[] {
    return this.#options.comparesTypeOids() ? this.#differences : [];
  }

  /** Rejects when the signal is aborted. */
  async run(): Promise<never> {
    const { peers, databases, settings, comparesTypeOids } = this.#options;
    let [known, changedAt, comparedAt, took, isEqual] = ['', 0, -Infinity, 0, true];
    for (;;) {
      await sleep(POLL_INTERVAL, undefined, { signal: this.#signal, ref: false });
      const [now, { share, interval }] = [performance.now(), settings()];
      const current = JSON.stringify([peers(), databases()]);
      if (current !== known) [known, changedAt, comparedAt] = [current, now, -Infinity];
      if (share === 0 || !comparesTypeOids() || peers().length === 0 || now - changedAt < AFTER_CHANGE) continue;
      const pause = Math.max(Math.min(interval, isEqual ? Infinity : RECHECK_AFTER), (100 / share - 1) * took);
      if (now - comparedAt < pause) continue;
      isEqual = await this.#compareAll();
      comparedAt = performance.now();
      took = comparedAt - now;
    }
  }

  /** Returns true if all databases were compared, and no difference was found. */
  async #compareAll(): Promise<boolean> {
    const { databases, nameOf, log } = this.#options;
    const found: TypeOidDifference[] = [];
    let isComplete = true;
    for (const key of databases()) {
      const database = nameOf(key);
      try {
        found.push(...(await this.#compare(key)));
      } catch (err) {
        this.#signal.throwIfAborted();
        log.warn({ err, database }, 'could not compare the OIDs of types with those of the other members');
        found.push(...this.#differences.filter((known) => known.database === database));
        isComplete = false;
      }
    }
    this.#differences = found;
    return isComplete && found.length === 0;
  }

  async #compare(database: string): Promise<TypeOidDifference[]> {
    const { peers, nameOf } = this.#options;
    const range = { database, table: TYPE_OIDS, after: null, through: null };
    const chunk = await this.#readers.own(range);
    const found: TypeOidDifference[] = [];
    // A type that has its OID from the cluster here, and another one on a peer, is found by that peer.
    if (chunk === null || Object.keys(chunk.buckets).length === 0) return found;
    for (const node of peers()) {
      const buckets = await compareChunk(this.#readers, node, range, chunk);
      if (buckets.length === 0) continue;
      const types = buckets.filter((name) => name !== ROW_TYPES).toSorted();
      found.push({ database: nameOf(database), node, types: types.slice(0, MAX_NAMED_TYPES) });
    }
    return found;
  }
}
