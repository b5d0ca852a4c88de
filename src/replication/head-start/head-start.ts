import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import { bufferOf, PIECE, type RemoteSource } from '../apply/pieces.ts';
import type { Offer } from './offers.ts';

/**
 * How a head start can end:
 *
 * - `used`: the transaction's replay continued it, and prepared the transaction.
 * - `withdrawn`: the origin rolled the changes back or changed the schema, or either node lost the other.
 * - `yielded`: it gave way to a lock, a waiter, a schema change or another replay.
 * - `failed`: it had an error, before or after the replay continued it.
 */
export type HeadStartOutcome = 'used' | 'withdrawn' | 'yielded' | 'failed';

/** The node that offers a transaction. */
export interface OfferingNode {
  readonly id: NodeId;
  readonly changes: RemoteSource;
  /** Whether both that node and this one are members. */
  isMember(): boolean;
  /** Whether this node has committed the log up to the index. */
  hasCommitted(index: LogIndex): boolean;
}

export interface HeadStartHooks {
  /** Resolves when the next piece may be replayed. */
  beforePiece(): Promise<void> | undefined;
  /** Whether a local statement that does not wait for locks may be using a table of this name. */
  isReserved(table: string): boolean;
  replayed(rows: number): void;
  /** Called once, and only if the head start has had a session. */
  ended(outcome: HeadStartOutcome, reason: string | undefined): void;
}

/**
 * One member's state for one offered transaction.
 *
 *   offered ──gets a session──▶ running ──the transaction's replay begins──▶ adopted
 *      └──────────────────────────┴──▶ abandoned
 */
export class HeadStart {
  readonly origin: OfferingNode;
  readonly hooks: HeadStartHooks;
  /** The names of the tables in which the head start may have locked rows, and of their ancestors. */
  readonly tables = new Set<string>();
  #offer: Offer;
  /** The latest offer whose `dependsOn` this node has committed, and the offer that waits for that. */
  #ready: Offer | undefined;
  #awaited: Offer;
  #state: 'offered' | 'running' | 'adopted' | 'abandoned' = 'offered';
  readonly #over: PromiseWithResolvers<void> = Promise.withResolvers();
  #wake: (() => void) | undefined;

  constructor(offer: Offer, origin: OfferingNode, hooks: HeadStartHooks) {
    this.#offer = this.#awaited = offer;
    this.origin = origin;
    this.hooks = hooks;
  }

  get offer(): Offer {
    return this.#offer;
  }

  /** This is a method, because TypeScript assumes that a property does not change during an `await`. */
  is(state: 'offered' | 'running' | 'adopted' | 'abandoned'): boolean {
    return this.#state === state;
  }

  /** Resolves when the head start is adopted or abandoned. */
  get over(): Promise<void> {
    return this.#over.promise;
  }

  /** The transaction's gid once the head start is adopted, and the offer's name until then. */
  get gid(): Gid {
    return (this.is('adopted') ? this.#offer.gid : undefined) ?? this.#offer.name;
  }

  /** The number of bytes that may be replayed now. */
  get ready(): number {
    return this.#ready?.length ?? 0;
  }

  /**
   * Takes a later offer, if any, and checks which bytes have become ready. An offer keeps waiting although later ones
   * arrive, because under steady commits this node may never have committed what the latest depends on.
   */
  update(offer = this.#offer): void {
    this.#offer = offer;
    if (this.origin.hasCommitted(this.#awaited.dependsOn)) [this.#ready, this.#awaited] = [this.#awaited, offer];
    if (this.origin.hasCommitted(offer.dependsOn)) this.#ready = offer;
    this.#wake?.();
  }

  begin(): void {
    this.#state = 'running';
  }

  adopt(): void {
    this.#leave('adopted');
  }

  /** Does nothing if the head start is adopted, because the transaction then has the priority of its gid. */
  abandon(outcome: Exclude<HeadStartOutcome, 'used'>, reason: string): void {
    if (this.is('running')) this.hooks.ended(outcome, reason);
    if (!this.is('adopted')) this.#leave('abandoned');
  }

  #leave(state: 'adopted' | 'abandoned'): void {
    this.#state = state;
    this.#over.resolve();
    this.#wake?.();
  }

  /** Records that rows of these tables are about to be locked, or abandons the head start if they must not be. */
  use(tables: readonly string[]): void {
    for (const table of tables) this.tables.add(table);
    if (tables.some((table) => this.hooks.isReserved(table))) this.abandon('yielded', 'a statement does not wait');
  }

  /** Waits for the next bytes from `offset`. Returns undefined as soon as the head start is no longer running. */
  async read(offset: number): Promise<Buffer | undefined> {
    await this.#until(() => this.ready > offset);
    if (!this.is('running')) return undefined;
    // Promise.race with `over` would keep every piece in memory until the end.
    let result: PromiseSettledResult<Buffer> | undefined;
    void Promise.allSettled([this.#fetch(offset)]).then(([settled]) => {
      result = settled;
      this.#wake?.();
    });
    await this.#until(() => result !== undefined);
    if (result === undefined || !this.is('running')) return undefined;
    if (result.status === 'rejected') throw result.reason;
    return result.value;
  }

  async #fetch(offset: number): Promise<Buffer> {
    const { bytes } = await this.origin.changes.read(offset, Math.min(PIECE, this.ready - offset));
    await this.hooks.beforePiece();
    return bufferOf(bytes);
  }

  async #until(isMet: () => boolean): Promise<void> {
    while (this.is('running') && !isMet()) await new Promise<void>((resolve) => (this.#wake = resolve));
  }
}
