import type { ControlClient } from '../../../postgres/control-client.ts';
import type { NodeId } from '../../../runtime/ids.ts';
import type { AllocationWriter } from '../allocation-writer.ts';

/**
 * When another node has changed the sequence blocks, this node waits this many milliseconds. It then checks whether its
 * own blocks have fallen behind, and must be replaced by higher ones.
 */
const DELAY = 350;
/**
 * Each node adds a multiple of this many milliseconds to DELAY, depending on its ID. Nodes that allocated blocks at the
 * same time would conflict.
 */
const STAGGER = 80;
/**
 * The longest delay before a failed check of the sequence blocks is retried, in milliseconds. A check fails, for
 * example, when this node cannot write.
 */
const LONGEST_DELAY = 10_000;
/** Changes of one database within this many milliseconds, as in a migration, are checked on one connection. */
const SERIES_GAP = 3000;

/**
 * The OIDs of the sequences named in $1. It has all sequences if $1 is null, or if a name no longer exists, because
 * that sequence may have been renamed.
 */
const NAMED = `(
  SELECT CASE WHEN pg_catalog.bool_and(r IS NOT NULL) THEN pg_catalog.array_agg(r::pg_catalog.oid)
    ELSE ARRAY(SELECT k.sequence::pg_catalog.oid FROM multimaster.sequence_run k) END
  FROM pg_catalog.unnest($1::pg_catalog.text[]) name, pg_catalog.to_regclass(name) r)`;
const FOUND = 'SELECT oid, oid::pg_catalog.regclass::pg_catalog.text AS name, multimaster.plain_name(oid) AS plain';

export const LAGGING = `${FOUND} FROM multimaster.lagging_sequences(${NAMED}) oid`;
/** The sequences of which this node uses a block although another node is the front. */
const OVERTAKEN = `${FOUND} FROM pg_catalog.unnest(${NAMED}) oid, multimaster.sequence_block b
WHERE b.sequence = oid AND b.node = multimaster.own_node() AND b.used AND multimaster.front_of(oid) <> b.node
  AND EXISTS (SELECT FROM multimaster.order_state(b.sequence) s WHERE s.block = 'used')`;
const SUSPENDED = `${FOUND}
FROM (SELECT sequence::pg_catalog.oid AS oid FROM multimaster.sequence_suspension WHERE resume_at IS NOT NULL) s`;

interface Lagging {
  readonly oid: number;
  readonly name: string;
  /** The name without quotes. */
  readonly plain: string;
}

export interface LaggingBlocksOptions {
  readonly self: NodeId;
  readonly writer: Pick<AllocationWriter, 'run' | 'commit' | 'keepOpen' | 'release'>;
  readonly databases: () => readonly string[];
  /** True if `sequences.ordered` is on, and every node can replay a handover. */
  readonly isAvailable: () => boolean;
  readonly hasStrict: () => boolean;
  readonly isStrict: (database: string, sequence: string) => boolean;
  readonly inHandover: (database: string, oid: number) => boolean;
  readonly onMoved: (database: string) => void;
}

/** Replaces this node's sequence blocks that have fallen behind those of others (upgrade/postgres/sequence-blocks/order.sql). */
export class LaggingBlocks {
  readonly #options: LaggingBlocksOptions;
  readonly #timers = new Map<string, { readonly at: number; readonly timer: NodeJS.Timeout }>();
  /** The databases in which the last `#checkLagging` succeeded, so that a handover need not run it first. */
  readonly #current = new Set<string>();
  /** For each database, the names of the sequences that the next `#checkLagging` must check. */
  readonly #unchecked = new Map<string, Set<string> | 'all'>();
  #lastCheck = { database: '', at: -Infinity };

  constructor(options: LaggingBlocksOptions) {
    this.#options = options;
  }

  stop(): void {
    for (const { timer } of this.#timers.values()) clearTimeout(timer);
  }

  forgetDatabase(database: string): void {
    this.#current.delete(database);
    this.#unchecked.delete(database);
  }

  /** Checks all sequences of a database, unless the last check there has succeeded. */
  async checkOnce(database: string): Promise<void> {
    if (this.#current.has(database)) return;
    this.#options.writer.keepOpen(database);
    await this.#checkLagging(database, 0);
  }

  /** Called when another node's transaction may have changed the blocks of the named sequences, or of any. */
  changed(database: string, sequences?: readonly string[]): void {
    this.#markUnchecked(database, sequences);
    this.#schedule(database, DELAY + (this.#options.self % 4) * STAGGER);
  }

  #markUnchecked(database: string, sequences: readonly string[] | undefined): void {
    const known = this.#unchecked.get(database) ?? new Set<string>();
    if (known === 'all') return;
    for (const sequence of sequences ?? []) known.add(sequence);
    this.#unchecked.set(database, sequences === undefined || !this.#current.has(database) ? 'all' : known);
  }

  #schedule(database: string, after: number, failures = 0): void {
    const [known, at] = [this.#timers.get(database), performance.now() + after];
    if (known !== undefined && known.at <= at) return;
    clearTimeout(known?.timer);
    const timer = setTimeout(() => void this.#checkLagging(database, failures), after).unref();
    this.#timers.set(database, { at, timer });
  }

  async #checkLagging(database: string, failures: number): Promise<void> {
    const { writer, databases, isAvailable } = this.#options;
    clearTimeout(this.#timers.get(database)?.timer);
    this.#timers.delete(database);
    const unchecked = this.#unchecked.get(database);
    this.#unchecked.delete(database);
    if (!databases().includes(database)) return;
    const names = unchecked instanceof Set ? [...unchecked] : undefined;
    const left = isAvailable()
      ? await writer.run(database, async (client) => [
          ...(await this.#settle(client, database, names)),
          ...(await this.#move(client, database, names)),
        ])
      : undefined;
    const [last, at] = [this.#lastCheck, performance.now()];
    if (names !== undefined) this.#lastCheck = { database, at };
    if (left !== undefined && last.database === database && at - last.at < SERIES_GAP) writer.keepOpen(database);
    writer.release(database);
    if (left === undefined) {
      this.#current.delete(database);
      this.#markUnchecked(database, undefined);
      this.#schedule(database, Math.min(STAGGER * 2 ** failures, LONGEST_DELAY), failures + 1);
      return;
    }
    this.#current.add(database);
    if (left.length === 0) return;
    this.#markUnchecked(database, left);
    this.#schedule(database, DELAY);
  }

  /**
   * Resumes the runs that an interrupted handover has left suspended. Also turns the overtaken blocks of strict
   * sequences into reserves, whose use is noticed at COMMIT. Returns the names of the sequences that were in use.
   */
  async #settle(client: ControlClient, database: string, names: readonly string[] | undefined): Promise<string[]> {
    const { writer, hasStrict, isStrict, inHandover } = this.#options;
    const left: string[] = [];
    for (const { oid, name } of (await client.ask<Lagging>(SUSPENDED)).rows) {
      if (inHandover(database, oid)) left.push(name);
      else await client.ask('SELECT multimaster.resume_run($1::pg_catalog.oid)', [oid]);
    }
    const overtaken = hasStrict() ? (await client.ask<Lagging>(OVERTAKEN, [names])).rows : [];
    for (const { oid, name } of overtaken.filter(({ plain }) => isStrict(database, plain))) {
      const call = { sql: 'multimaster.make_reserve($1::pg_catalog.oid)', values: [oid] };
      if ((await writer.commit(client, database, call)).toSend === undefined) left.push(name);
    }
    return left;
  }

  /**
   * Moves the sequences that lag behind other nodes to higher blocks. `names` limits the search. Returns the names of
   * those that still lag, because they are in use.
   */
  async #move(client: ControlClient, database: string, names: readonly string[] | undefined): Promise<string[]> {
    const { writer, isStrict, onMoved } = this.#options;
    // Under strict order, a node never begins a block of its own while another node is counting.
    const find = async (): Promise<Lagging[]> =>
      (await client.ask<Lagging>(LAGGING, [names])).rows.filter(({ plain }) => !isStrict(database, plain));
    const lagging = await find();
    if (lagging.length === 0) return [];
    const due = lagging.map(({ oid }) => oid);
    writer.keepOpen(database);
    const { toSend } = await writer.commit(client, database, { sql: 'multimaster.move_ahead($1)', values: [due] });
    if (toSend === undefined) return lagging.map(({ name }) => name);
    onMoved(database);
    for (const sequence of due) await client.ask('SELECT multimaster.enter_block($1::pg_catalog.oid)', [sequence]);
    return (await find()).map(({ name }) => name);
  }
}
