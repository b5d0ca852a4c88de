import type { Gid } from '../../runtime/ids.ts';
import { bufferOf, PIECE, type RemoteSource } from '../apply/pieces.ts';
import type { HeadStartOutcome, HeadStartState, MemberEvent, Progress, Unused } from '../core/received-offers.ts';

export interface HeadStartHooks {
  readonly changes: RemoteSource;
  step(event: MemberEvent): void;
  /** Resolves when the next piece may be replayed. */
  beforePiece(): Promise<void> | undefined;
  /** Whether an open transaction of this node may use one of these tables without waiting for locks. */
  meetsImpatient(tables: readonly string[]): Promise<boolean>;
  /** Called before rows of another table are locked. */
  usesTable(): void;
  replayed(rows: number): void;
  /** Called once, and only if the head start has had a session. */
  ended(outcome: HeadStartOutcome, reason: string | undefined): void;
}

/** One offered transaction, as the apply session sees it. `ReceivedOffers` decides its state. */
export class HeadStart {
  readonly hooks: HeadStartHooks;
  /** The names of the tables in which the head start may have locked rows, and of their ancestors. */
  readonly tables = new Set<string>();
  readonly #progress: Progress;
  readonly #name: Gid;
  readonly #over: PromiseWithResolvers<void> = Promise.withResolvers();
  #wake: (() => void) | undefined;

  constructor(progress: Progress, hooks: HeadStartHooks) {
    this.#progress = progress;
    this.#name = progress.offer.name;
    this.hooks = hooks;
  }

  /** This is a method, because TypeScript assumes that a property does not change during an `await`. */
  is(state: HeadStartState): boolean {
    return this.#progress.state === state;
  }

  /** Resolves when the head start has stopped running. */
  get over(): Promise<void> {
    return this.#over.promise;
  }

  /** The transaction's gid once the head start is adopted, and the offer's name until then. */
  get gid(): Gid {
    return (this.is('adopted') ? this.#progress.offer.gid : undefined) ?? this.#name;
  }

  /** The number of bytes that may be replayed now. */
  get ready(): number {
    return this.#progress.ready;
  }

  get maySkipChecks(): boolean {
    return this.#progress.offer.maySkipChecks;
  }

  /** Must be called when the head start's progress has changed. */
  changed(): void {
    if (!this.is('running')) this.#over.resolve();
    this.#wake?.();
  }

  begin(): void {
    this.hooks.step({ type: 'begun', name: this.#name });
  }

  adopt(): void {
    this.hooks.step({ type: 'adopted', name: this.#name });
  }

  /** Does nothing if the head start is adopted. */
  abandon(outcome: Unused, reason: string): void {
    this.hooks.step({ type: 'obstacle', name: this.#name, outcome, reason });
  }

  /** Reports that the abandoned head start holds no locks any more. */
  rolledBack(): void {
    this.hooks.step({ type: 'rolled-back', name: this.#name });
  }

  /**
   * Records that rows of these tables are about to be locked, or abandons the head start if they must not be. The
   * statements that begin after the sessions have answered see the record.
   */
  async use(tables: readonly string[]): Promise<void> {
    for (const table of tables) this.tables.add(table);
    this.hooks.usesTable();
    if (await this.hooks.meetsImpatient(tables)) this.abandon('yielded', 'a statement does not wait');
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
    const { bytes } = await this.hooks.changes.read(offset, Math.min(PIECE, this.ready - offset));
    await this.hooks.beforePiece();
    return bufferOf(bytes);
  }

  async #until(isMet: () => boolean): Promise<void> {
    while (this.is('running') && !isMet()) await new Promise<void>((resolve) => (this.#wake = resolve));
  }
}
