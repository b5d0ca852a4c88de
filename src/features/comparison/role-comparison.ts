import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { UnguardedWrites } from '../../catalog/guard.ts';
import { DATABASE_ROLES, OWNERS, PASSWORDS, ROLES, SERVER_OBJECTS, type Range } from './chunk.ts';
import { compareChunk, type RangeReaders } from './compare-chunk.ts';
import type { ComparisonOptions, Difference } from './types.ts';

const POLL_INTERVAL = 1000;
/** Milliseconds between this node's admission and the comparison, which leaves the node's first moments to clients. */
const AFTER_ADMISSION = 5000;
/** Milliseconds after which a difference is checked again, so that its correction soon shows in the status. */
const RECHECK_AFTER = 30_000;
/** While roles keep changing, the pause between two comparisons is this many times as long as the last one took. */
const PAUSE_FACTOR = 10;

/**
 * Compares this node's roles, what they own, and the server's other shared objects with those of the other members:
 * when it has been admitted, at intervals, and after each change on its server, because the guard cannot refuse such a
 * change that bypasses the proxy.
 */
export class RoleComparison {
  readonly #options: ComparisonOptions;
  readonly #readers: RangeReaders;
  readonly #signal: AbortSignal;
  #differences: readonly Difference[] = [];

  constructor(options: ComparisonOptions, readers: RangeReaders, signal: AbortSignal) {
    this.#options = options;
    this.#readers = readers;
    this.#signal = signal;
  }

  get differences(): readonly Difference[] {
    return this.#differences;
  }

  /** Rejects when the signal is aborted. */
  async run(): Promise<never> {
    const { peers, settings, databases, unguardedWrites } = this.#options;
    let [admittedAt, comparedAt, isEqual] = [performance.now(), -Infinity, true];
    let last: { readonly writes?: UnguardedWrites | undefined; readonly took: number } = { took: 0 };
    for (;;) {
      await sleep(POLL_INTERVAL, undefined, { signal: this.#signal, ref: false });
      const [now, { share, interval }] = [performance.now(), settings()];
      if (peers().length === 0) [admittedAt, comparedAt] = [now, -Infinity];
      if (share === 0 || now - admittedAt < AFTER_ADMISSION) continue;
      const writes = unguardedWrites(databases()[0]) ?? last.writes;
      const pause = Math.min(
        interval,
        isEqual ? Infinity : RECHECK_AFTER,
        writes?.roles === last.writes?.roles ? Infinity : Math.min(PAUSE_FACTOR * last.took, RECHECK_AFTER),
        // Temporary tables can keep this count rising, so these comparisons keep to `comparison.share`.
        writes?.owners === last.writes?.owners ? Infinity : (100 / share) * last.took,
      );
      if (now - comparedAt < pause) continue;
      isEqual = await this.#compareAll();
      comparedAt = performance.now();
      last = { writes, took: comparedAt - now };
    }
  }

  /** Returns true if all databases were compared, and no difference was found. */
  async #compareAll(): Promise<boolean> {
    const { databases, nameOf, ownRole, log } = this.#options;
    const found: Difference[] = [];
    let isComplete = true;
    for (const [at, database] of databases().entries()) {
      try {
        for (const table of at === 0 ? [ROLES, PASSWORDS, SERVER_OBJECTS, OWNERS] : [DATABASE_ROLES, OWNERS]) {
          const after = table === PASSWORDS ? [randomUUID(), ownRole] : null;
          found.push(...(await this.#compare({ database, table, after, through: null })));
        }
      } catch (err) {
        this.#signal.throwIfAborted();
        log.warn({ err, database: nameOf(database) }, 'could not compare the roles with those of the other members');
        found.push(...this.#differences.filter((known) => known.database === nameOf(database)));
        isComplete = false;
      }
    }
    const known = new Map(this.#differences.map((one) => [keyOf(one), one]));
    for (const one of found.filter((difference) => !known.has(keyOf(difference))))
      log.error(one, `${one.object} differs from that of node ${one.node}`);
    this.#differences = found.map((one) => known.get(keyOf(one)) ?? one);
    return isComplete && found.length === 0;
  }

  async #compare(range: Range): Promise<Difference[]> {
    const { peers, nameOf } = this.#options;
    const chunk = await this.#readers.own(range);
    const found: Difference[] = [];
    if (chunk === null) return found;
    for (const node of peers()) {
      const common = { database: nameOf(range.database), node, keys: null, at: new Date().toISOString() };
      for (const object of await compareChunk(this.#readers, node, range, chunk))
        found.push({ ...common, object, concernsRoles: true });
    }
    return found;
  }
}

const keyOf = ({ database, node, object }: Difference): string => JSON.stringify([database, node, object]);
