import type { SequenceFronts } from '../ports/schema.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { withTimeout } from '../runtime/deadline.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { ClaimWriter } from './claim-writer.ts';
import { Handovers, PATIENCE, type HandoversOptions } from './handovers.ts';

/** Milliseconds from a change of blocks until this node checks whether it should move ahead. */
const DELAY = 350;
/** The nodes move one after the other, because simultaneous moves conflict. */
const STAGGER = 80;
/** Milliseconds between rounds while the node cannot write. */
const LONGEST_DELAY = 10_000;
/** Milliseconds after a failed handover for which statements do not ask again. */
const RETRY_DELAY = 1000;

export interface SequenceOrderOptions extends Pick<HandoversOptions, 'isMember' | 'send'> {
  readonly self: NodeId;
  readonly writer: Pick<ClaimWriter, 'run' | 'commit' | 'keep' | 'release'>;
  readonly databases: () => readonly string[];
  /** True if `sequences.ordered` is on, and every node can replay a handover. */
  readonly isAvailable: () => boolean;
  /** `edition` has changed. */
  readonly editionChanged: () => void;
}

/** Keeps the values of sequences in time order (catalog/sql/sequences/order.sql). */
export class SequenceOrder implements SequenceFronts {
  readonly handovers: Handovers;
  edition = 0;
  readonly #options: SequenceOrderOptions;
  readonly #timers = new Map<string, { readonly at: number; readonly timer: NodeJS.Timeout }>();
  /** The databases whose last round has succeeded. */
  readonly #current = new Set<string>();
  #retry: NodeJS.Timeout | undefined;

  constructor(options: SequenceOrderOptions) {
    this.#options = options;
    this.handovers = new Handovers({ ...options, changing: () => this.#newEdition() });
  }

  stop(): void {
    clearTimeout(this.#retry);
    for (const { timer } of this.#timers.values()) clearTimeout(timer);
  }

  forgetDatabase(database: string): void {
    this.#current.delete(database);
  }

  fetch(database: string, targets: readonly string[]): Promise<void> {
    return withTimeout(this.#fetch(database, targets), PATIENCE, undefined);
  }

  async #fetch(database: string, targets: readonly string[]): Promise<void> {
    if (!this.#options.isAvailable()) return;
    this.#options.writer.keep(database);
    // A node that has been away is still in its old blocks.
    if (!this.#current.has(database)) await this.#round(database, 0);
    const fetched = await Promise.all(targets.map((target) => this.handovers.fetch(database, target)));
    if (fetched.every(Boolean)) return;
    // Sessions ask once in each edition, and this node may stay below the front without any change of blocks.
    this.#retry ??= setTimeout(() => {
      this.#retry = undefined;
      this.#newEdition();
    }, RETRY_DELAY).unref();
  }

  /** Another node's transaction has changed blocks, or may have. */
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
    const timer = setTimeout(() => void this.#round(database, failures), after).unref();
    this.#timers.set(database, { at, timer });
  }

  async #round(database: string, failures: number): Promise<void> {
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

  /** Moves the lagging sequences ahead, and returns which are left. */
  async #move(client: ControlClient, database: string): Promise<'none' | 'in use'> {
    const { writer } = this.#options;
    const find = async (): Promise<number[]> =>
      (await client.ask<{ due: number[] }>('SELECT ARRAY(SELECT multimaster.lagging_sequences()) AS due')).rows[0].due;
    const due = await find();
    if (due.length === 0) return 'none';
    writer.keep(database);
    const { told } = await writer.commit(client, database, { sql: 'multimaster.move_ahead($1)', values: [due] });
    if (told === undefined) return 'in use';
    this.#newEdition();
    for (const sequence of due) await client.ask('SELECT multimaster.enter_block($1::pg_catalog.oid)', [sequence]);
    return (await find()).length === 0 ? 'none' : 'in use';
  }
}
