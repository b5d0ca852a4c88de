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

export interface SequenceOrderOptions extends Pick<HandoversOptions, 'isMember' | 'send'> {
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
  #retry: NodeJS.Timeout | undefined;

  constructor(options: SequenceOrderOptions) {
    this.#options = options;
    this.handovers = new Handovers({ ...options, beforeHandover: () => this.#newEdition() });
  }

  stop(): void {
    clearTimeout(this.#retry);
    for (const { timer } of this.#timers.values()) clearTimeout(timer);
  }

  forgetDatabase(database: string): void {
    this.#current.delete(database);
  }

  fetch(database: string, targets: readonly string[]): Promise<void> {
    return withTimeout(this.#fetch(database, targets), HANDOVER_TIMEOUT, undefined);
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

  /** Called when another node's transaction may have changed the sequence blocks of a database. */
  changed(database: string): void {
    this.#newEdition();
    this.#schedule(database, DELAY + (this.#options.self % 4) * STAGGER);
  }

  #newEdition(): void {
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
    if (!databases().includes(database)) return;
    const left = isAvailable() ? await writer.run(database, (client) => this.#move(client, database)) : undefined;
    writer.release(database);
    if (left === undefined) {
      this.#current.delete(database);
      this.#schedule(database, Math.min(STAGGER * 2 ** failures, LONGEST_DELAY), failures + 1);
      return;
    }
    this.#current.add(database);
    if (left !== 'none') this.#schedule(database, DELAY);
  }

  /**
   * Moves the sequences that lag behind other nodes to higher blocks. Returns `none` if no lagging sequence is left,
   * and `in use` otherwise.
   */
  async #move(client: ControlClient, database: string): Promise<'none' | 'in use'> {
    const { writer } = this.#options;
    const find = async (): Promise<number[]> =>
      (await client.ask<{ due: number[] }>('SELECT ARRAY(SELECT multimaster.lagging_sequences()) AS due')).rows[0].due;
    const due = await find();
    if (due.length === 0) return 'none';
    writer.keepOpen(database);
    const { toSend } = await writer.commit(client, database, { sql: 'multimaster.move_ahead($1)', values: [due] });
    if (toSend === undefined) return 'in use';
    this.#newEdition();
    for (const sequence of due) await client.ask('SELECT multimaster.enter_block($1::pg_catalog.oid)', [sequence]);
    return (await find()).length === 0 ? 'none' : 'in use';
  }
}
