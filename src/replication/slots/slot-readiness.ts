/** Why the writes to a database cannot be replicated yet. */
export interface Unready {
  readonly reason: string;
  /** Whether the creation of a slot has failed, or has had to wait for a transaction that the proxy does not abort. */
  readonly isStalled: boolean;
}

/** Decides whether missing slots stop the writes of single databases, or those of the whole node. */
export class SlotReadiness {
  #databases: ReadonlyMap<string, string> = new Map();
  #isStarting = true;

  /** The reason why a database refuses writes, by its key. */
  get databases(): ReadonlyMap<string, string> {
    return this.#databases;
  }

  /**
   * Takes the state of every database, and returns the reason why the whole node must refuse writes, if any.
   *
   * A starting node waits for the slots that are about to exist, so that all of its databases normally accept writes
   * when it reports that it is ready. Otherwise it refuses writes only if all of its databases do.
   */
  update(all: readonly { readonly key: string; readonly unready: Unready | undefined }[]): string | undefined {
    const waiting = all.flatMap(({ key, unready }) => (unready === undefined ? [] : [{ key, ...unready }]));
    this.#databases = new Map(waiting.map(({ key, reason }) => [key, reason]));
    if (waiting.length === all.length) return waiting.at(0)?.reason;
    const awaited = this.#isStarting ? waiting.find(({ isStalled }) => !isStalled) : undefined;
    this.#isStarting = awaited !== undefined;
    return awaited?.reason;
  }

  /** Called when PostgreSQL has become unavailable. */
  reset(): void {
    this.#databases = new Map();
    this.#isStarting = true;
  }
}
