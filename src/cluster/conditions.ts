interface Waiting {
  readonly isMet: () => boolean;
  readonly resolve: (isMet: boolean) => void;
  readonly timer: NodeJS.Timeout | undefined;
}

/** Lets callers wait for conditions. The owner must call `check` whenever a condition may have changed. */
export class Conditions {
  readonly #waiting = new Set<Waiting>();

  /** Waits until the condition is true. Resolves to false after `limit` milliseconds. */
  async until(isMet: () => boolean, limit?: number): Promise<boolean> {
    if (isMet()) return true;
    return await new Promise<boolean>((resolve) => {
      const timer = limit === undefined ? undefined : setTimeout(() => this.#settle(one, false), limit);
      const one: Waiting = { isMet, resolve, timer };
      this.#waiting.add(one);
    });
  }

  check(): void {
    for (const one of this.#waiting) if (one.isMet()) this.#settle(one, true);
  }

  #settle(one: Waiting, isMet: boolean): void {
    this.#waiting.delete(one);
    clearTimeout(one.timer);
    one.resolve(isMet);
  }
}
