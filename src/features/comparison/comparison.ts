import { setTimeout as sleep } from 'node:timers/promises';
import type { NodeId } from '../../runtime/ids.ts';
import type { ChunkStart } from './bookmark.ts';
import { LARGE_OBJECT_IDS, type Chunk, type Range } from './chunk.ts';
import { compareChunk, type RangeReaders } from './compare-chunk.ts';
import { RoleComparison } from './role-comparison.ts';
import { TypeOidComparison } from './type-oid-comparison.ts';
import type { ComparisonOptions, ComparisonStatus, Difference } from './types.ts';

/** A read covers up to ROWS rows or DEFINITIONS schema objects. After a failure, that limit is divided by DIVISOR. */
const [ROWS, DEFINITIONS, DIVISOR] = [5000, 500, 16];
/** Milliseconds between two checks of the settings while nothing is compared. */
const POLL_INTERVAL = 1000;
/** Maximum length of each list in the status. */
const MAX_STATUS_ENTRIES = 100;

/** One sequence of comparisons, which keeps to `comparison.share` by itself. */
interface Pace {
  /** When it last woke from a pause, as `performance.now()`. */
  resumedAt: number;
}

/** Compares this node's data and schema with those of the other members, a chunk at a time and with long pauses. */
export class Comparison {
  readonly #options: ComparisonOptions;
  readonly #readers: RangeReaders;
  readonly #roles: RoleComparison;
  readonly #typeOids: TypeOidComparison;
  readonly #stop = new AbortController();
  /** The known differences, by database and table. */
  readonly #found = new Map<string, readonly Difference[]>();
  /** The differences that a repair has removed, which a comparison in progress must not report again. */
  readonly #repaired = new WeakSet<Difference>();
  #last: Omit<ComparisonStatus, 'differences'> = { skipped: [], completedAt: null };
  /** The pace of the passes over all databases. */
  readonly #pace: Pace = { resumedAt: 0 };

  constructor(options: ComparisonOptions) {
    this.#options = options;
    this.#readers = {
      own: (range) => options.reader.read(range),
      other: (node, range) => options.digests.ask(node, range),
    };
    this.#roles = new RoleComparison(options, this.#readers, this.#stop.signal);
    this.#typeOids = new TypeOidComparison(options, this.#readers, this.#stop.signal);
  }

  get status(): ComparisonStatus {
    const differences = [...this.#found.values(), this.#roles.differences].flat();
    const typeOids = this.#typeOids.differences.slice(0, MAX_STATUS_ENTRIES);
    return { differences: differences.slice(0, MAX_STATUS_ENTRIES), typeOids, ...this.#last };
  }

  /** Removes a table's differences from the given nodes, if they were found before the table was proven equal. */
  forget(database: string, table: string, nodes: readonly number[], provenAt: string): void {
    const key = keyOf(database, table);
    const known = this.#found.get(key) ?? [];
    for (const one of known) if (nodes.includes(one.node) && one.at <= provenAt) this.#repaired.add(one);
    this.#keep(key, known);
  }

  #keep(key: string, differences: readonly Difference[]): void {
    const left = differences.filter((one) => !this.#repaired.has(one));
    if (left.length === 0) this.#found.delete(key);
    else this.#found.set(key, left);
  }

  start(): void {
    const watches = ['pg_largeobject', LARGE_OBJECT_IDS].map((table) => this.#watchLargeObjects(table));
    Promise.all([this.#run(), this.#roles.run(), this.#typeOids.run(), ...watches]).catch((err: unknown) => {
      if (!this.#stop.signal.aborted) this.#options.log.error({ err }, 'the comparison of the nodes has stopped');
    });
  }

  stop(): void {
    this.#stop.abort();
  }

  async #run(): Promise<never> {
    const progress = this.#options.bookmark.read() ?? { pausedAt: Date.now() };
    await this.#waitUntil(this.#pace, () => true);
    // If a restart interrupted a pass over the databases, finish that pass first. The differences found before the
    // restart are lost, so the loop below then begins a full pass without waiting.
    await ('pausedAt' in progress ? this.#awaitPass(progress.pausedAt) : this.#pass(progress));
    for (;;) {
      this.#last = await this.#pass();
      await this.#awaitPass(Date.now());
    }
  }

  /** Compares large objects as soon as they have changed on this server, because the guard cannot refuse that. */
  async #watchLargeObjects(table: string): Promise<never> {
    const { databases, unguardedWrites, nameOf, log } = this.#options;
    const pace: Pace = { resumedAt: 0 };
    const compared = new Map<string, string | undefined>();
    const writesIn = (database: string): string | undefined => unguardedWrites(database)?.largeObjects;
    const hasChanged = (database: string): boolean =>
      ![undefined, compared.get(database) ?? '0'].includes(writesIn(database));
    for (;;) {
      await this.#waitUntil(pace, () => databases().some(hasChanged));
      for (const database of databases().filter(hasChanged)) {
        compared.set(database, writesIn(database));
        await this.#compare(pace, { database, table, after: null, through: null }).catch((err: unknown) => {
          this.#stop.signal.throwIfAborted();
          log.warn(
            { err, database: nameOf(database) },
            'could not compare the large objects with those of the other members',
          );
        });
      }
      await this.#pause(pace);
    }
  }

  async #awaitPass(pausedAt: number): Promise<void> {
    const { bookmark, settings } = this.#options;
    const elapsed = Math.max(0, Date.now() - pausedAt);
    const since = performance.now() - elapsed;
    await bookmark.write({ pausedAt: Date.now() - elapsed });
    await this.#waitUntil(this.#pace, () => performance.now() - since >= settings().interval);
  }

  /**
   * Compares all databases once, optionally starting at `from`. Databases and tables are visited in sorted order, so
   * the pass can resume even if `from` names a dropped table or database.
   */
  async #pass(from?: ChunkStart): Promise<Omit<ComparisonStatus, 'differences'>> {
    const { databases, reader, nameOf } = this.#options;
    const skipped: ComparisonStatus['skipped'][number][] = [];
    const unvisited = new Set(this.#found.keys());
    for (const database of databases().toSorted()) {
      if (from !== undefined && database < from.database) continue;
      const start = database === from?.database ? from : { table: null, after: null };
      const skip = (table: string | null, error: unknown): [] => {
        this.#stop.signal.throwIfAborted();
        skipped.push({ database: nameOf(database), object: objectOf(table), reason: (error as Error).message });
        return [];
      };
      const tables: string[] = await reader.tables(database).catch((error: unknown) => skip(null, error));
      for (const table of [null, ...tables.toSorted()]) {
        if ((table ?? '') < (start.table ?? '')) continue;
        const after = table === start.table ? start.after : null;
        unvisited.delete(keyOf(database, table));
        await this.#compare(this.#pace, { database, table, after, through: null }).catch((error: unknown) =>
          skip(table, error),
        );
      }
    }
    for (const key of unvisited) this.#found.delete(key);
    return { skipped: skipped.slice(0, MAX_STATUS_ENTRIES), completedAt: new Date().toISOString() };
  }

  /**
   * Compares one table, or the schema, with all peers. A new difference appears in the status at once. A known
   * difference is removed only after the whole table has been compared with the same node again.
   */
  async #compare(pace: Pace, whole: Range): Promise<void> {
    const key = keyOf(whole.database, whole.table);
    const known = this.#found.get(key) ?? [];
    const found: Difference[] = [];
    const compared = new Set<number>(this.#options.peers());
    let after: Range['after'] = whole.after;
    do {
      await this.#pause(pace);
      if (pace === this.#pace)
        await this.#options.bookmark.write({ database: whole.database, table: whole.table, after });
      const chunk = await this.#readNext(pace, { ...whole, after });
      if (chunk === null) return;
      const range = { ...whole, after, through: chunk.through };
      const peers = this.#options.peers();
      for (const node of compared) if (!peers.includes(node as NodeId)) compared.delete(node);
      for (const one of await this.#differences(peers, range, chunk)) {
        const isCurrent = (other: Difference): boolean => isSame(one, other) && !this.#repaired.has(other);
        if (found.some(isCurrent)) continue;
        const earlier = known.find(isCurrent);
        found.push(earlier === undefined ? one : Object.assign(earlier, { keys: one.keys }));
        if (earlier !== undefined) continue;
        this.#options.log.error(one, `${one.object} of database ${one.database} differs from that of node ${one.node}`);
        this.#found.set(key, [...(this.#found.get(key) ?? []), one]);
      }
      after = chunk.through;
    } while (after !== null);
    // A watch and a pass can compare the same table at once, so keep what the other has found meanwhile.
    const unrefuted = (this.#found.get(key) ?? []).filter((one) => !known.includes(one) || !compared.has(one.node));
    this.#keep(key, [...found, ...unrefuted.filter(({ node }) => !found.some((one) => one.node === node))]);
  }

  async #differences(peers: readonly NodeId[], range: Range, chunk: Chunk): Promise<Difference[]> {
    const { database, table, after, through } = range;
    const differences: Difference[] = [];
    for (const node of peers) {
      const buckets = await compareChunk(this.#readers, node, range, chunk);
      const common = { database: this.#options.nameOf(database), node, at: new Date().toISOString() };
      if (table === null) differences.push(...buckets.map((object) => ({ ...common, object, keys: null })));
      else if (buckets.length > 0) differences.push({ ...common, object: objectOf(table), keys: { after, through } });
    }
    return differences;
  }

  /**
   * Reads the next chunk. A read can fail because of wide rows, a lock or a lost connection, so it is retried with ever
   * smaller chunks.
   */
  async #readNext(pace: Pace, range: Range): Promise<Chunk | null> {
    for (let maxRows = range.table === null ? DEFINITIONS : ROWS; ; maxRows = Math.ceil(maxRows / DIVISOR)) {
      try {
        return await this.#options.reader.read(range, maxRows);
      } catch (error) {
        if (maxRows < 2 * DIVISOR) throw error;
        await this.#pause(pace);
      }
    }
  }

  /** Sleeps long enough to limit the comparison to `comparison.share` percent of the elapsed time. */
  async #pause(pace: Pace): Promise<void> {
    const [worked, since] = [performance.now() - pace.resumedAt, performance.now()];
    await this.#waitUntil(pace, () => performance.now() - since >= worked * (100 / this.#options.settings().share - 1));
  }

  async #waitUntil(pace: Pace, isDue: () => boolean): Promise<void> {
    const { settings, peers } = this.#options;
    const { signal } = this.#stop;
    for (
      let wait = 1;
      !(isDue() && settings().share > 0 && peers().length > 0);
      wait = Math.min(2 * wait, POLL_INTERVAL)
    )
      await sleep(wait, undefined, { signal, ref: false });
    signal.throwIfAborted();
    pace.resumedAt = performance.now();
  }
}

const keyOf = (database: string, table: string | null): string => JSON.stringify([database, table]);

const objectOf = (table: string | null): string =>
  table === null ? 'the schema' : `table ${table === LARGE_OBJECT_IDS ? 'pg_largeobject_metadata' : table}`;

const isSame = (a: Difference, b: Difference): boolean => a.node === b.node && a.object === b.object;
