import type { SequenceMover } from '../ports/schema.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { withTimeout } from '../runtime/deadline.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { AllocationWriter } from './allocation-writer.ts';
import { Handovers, HANDOVER_TIMEOUT, type HandoversOptions } from './handovers.ts';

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
/** Milliseconds after a failed handover until statements may request a handover again. */
const RETRY_DELAY = 1000;

/**
 * Finds the lagging sequences among those named in $1. It checks all sequences if $1 is null, or if a name no longer
 * exists, because that sequence may have been renamed.
 */
export const LAGGING = `SELECT oid, oid::pg_catalog.regclass::pg_catalog.text AS name
FROM multimaster.lagging_sequences((
  SELECT CASE WHEN pg_catalog.bool_and(r IS NOT NULL) THEN pg_catalog.array_agg(r::pg_catalog.oid)
    ELSE ARRAY(SELECT k.sequence::pg_catalog.oid FROM multimaster.sequence_run k) END
  FROM pg_catalog.unnest($1::pg_catalog.text[]) name, pg_catalog.to_regclass(name) r)) oid`;

interface Lagging {
  readonly oid: number;
  readonly name: string;
}

export interface SequenceOrderOptions extends Pick<HandoversOptions, 'isMember' | 'send' | 'safety' | 'log'> {
  readonly self: NodeId;
  readonly writer: Pick<AllocationWriter, 'run' | 'commit' | 'keepOpen' | 'release'>;
  readonly databases: () => readonly string[];
  /** True if `sequences.ordered` is on, and every node can replay a handover. */
  readonly isAvailable: () => boolean;
  /** Called when `edition`, the counter of changes to sequence blocks, has increased. */
  readonly editionChanged: () => void;
}

/**
 * Keeps sequences in time order, so that a later nextval() returns a later value even on another node
 * (catalog/sql/sequences/order.sql).
 */
export class SequenceOrder implements SequenceMover {
  readonly handovers: Handovers;
  edition = 0;
  readonly #options: SequenceOrderOptions;
  readonly #timers = new Map<string, { readonly at: number; readonly timer: NodeJS.Timeout }>();
  /** The databases in which the last `#checkLagging` succeeded, so that a handover need not run it first. */
  readonly #current = new Set<string>();
  /** For each database, the names of the sequences that the next `#checkLagging` must check. */
  readonly #unchecked = new Map<string, Set<string> | 'all'>();
  /** Whether a session has called `fetch` in this edition. Only then can statements start without calling it. */
  #isEditionInUse = false;
  #fetchesInProgress = 0;
  /** The time at which a `fetch`, or an edition that was in use, last ended. */
  #lastStart = -Infinity;
  #retry: NodeJS.Timeout | undefined;

  constructor(options: SequenceOrderOptions) {
    this.#options = options;
    this.handovers = new Handovers({ ...options, beforeHandover: () => this.#beforeHandover() });
  }

  stop(): void {
    clearTimeout(this.#retry);
    for (const { timer } of this.#timers.values()) clearTimeout(timer);
  }

  forgetDatabase(database: string): void {
    this.#current.delete(database);
    this.#unchecked.delete(database);
  }

  async fetch(database: string, targets: readonly string[]): Promise<void> {
    this.#isEditionInUse = true;
    this.#fetchesInProgress += 1;
    try {
      await withTimeout(this.#fetch(database, targets), HANDOVER_TIMEOUT, undefined);
    } finally {
      this.#fetchesInProgress -= 1;
      this.#lastStart = performance.now();
    }
  }

  async #fetch(database: string, targets: readonly string[]): Promise<void> {
    if (!this.#options.isAvailable()) return;
    this.#options.writer.keepOpen(database);
    // First advance the sequences that lag behind other nodes: after an absence, this node still has old, low blocks.
    if (!this.#current.has(database)) await this.#checkLagging(database, 0);
    const fetched = await Promise.all(targets.map((target) => this.handovers.fetch(database, target)));
    if (fetched.every(Boolean)) return;
    // A handover failed. Sessions ask again only after `edition`, the counter of changes to sequence blocks, has
    // increased. The blocks might never change again, so increase the counter anyway after a delay.
    this.#retry ??= setTimeout(() => {
      this.#retry = undefined;
      this.#newEdition();
    }, RETRY_DELAY).unref();
  }

  /** Called when another node's transaction may have changed the blocks of the named sequences, or of any. */
  changed(database: string, sequences?: readonly string[]): void {
    this.#markUnchecked(database, sequences);
    this.#newEdition();
    this.#schedule(database, DELAY + (this.#options.self % 4) * STAGGER);
  }

  #markUnchecked(database: string, sequences: readonly string[] | undefined): void {
    const known = this.#unchecked.get(database) ?? new Set<string>();
    if (known === 'all') return;
    for (const sequence of sequences ?? []) known.add(sequence);
    this.#unchecked.set(database, sequences === undefined || !this.#current.has(database) ? 'all' : known);
  }

  #beforeHandover(): number {
    this.#newEdition();
    return this.#fetchesInProgress > 0 ? performance.now() : this.#lastStart;
  }

  #newEdition(): void {
    if (this.#isEditionInUse) this.#lastStart = performance.now();
    this.#isEditionInUse = false;
    this.edition += 1;
    this.#options.editionChanged();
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
      ? await writer.run(database, (client) => this.#move(client, database, names))
      : undefined;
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
   * Moves the sequences that lag behind other nodes to higher blocks. `names` limits the search. Returns the names of
   * those that still lag, because they are in use.
   */
  async #move(client: ControlClient, database: string, names: readonly string[] | undefined): Promise<string[]> {
    const { writer } = this.#options;
    const find = async (): Promise<Lagging[]> => (await client.ask<Lagging>(LAGGING, [names])).rows;
    const lagging = await find();
    if (lagging.length === 0) return [];
    const due = lagging.map(({ oid }) => oid);
    writer.keepOpen(database);
    const { toSend } = await writer.commit(client, database, { sql: 'multimaster.move_ahead($1)', values: [due] });
    if (toSend === undefined) return lagging.map(({ name }) => name);
    this.#newEdition();
    for (const sequence of due) await client.ask('SELECT multimaster.enter_block($1::pg_catalog.oid)', [sequence]);
    return (await find()).map(({ name }) => name);
  }
}
