interface Waiting {
  readonly isSo: () => boolean;
  readonly resolve: (isSo: boolean) => void;
  readonly timer: NodeJS.Timeout;
}

/** Lets callers wait for conditions. The owner must call `check` whenever a condition may have changed. */
export class Conditions {
  readonly #waiting = new Set<Waiting>();

  /** Waits until the condition is true. Resolves to false after `limit` milliseconds. */
  async until(isSo: () => boolean, limit: number): Promise<boolean> {
    if (isSo()) return true;
    return await new Promise<boolean>((resolve) => {
      const timer = setTimeout(() => this.#settle(one, false), limit);
      const one: Waiting = { isSo, resolve, timer };
      this.#waiting.add(one);
    });
  }

  look(): void {
    for (const one of this.#waiting) if (one.isSo()) this.#settle(one, true);
  }

  #settle(one: Waiting, isSo: boolean): void {
    this.#waiting.delete(one);
    clearTimeout(one.timer);
    one.resolve(isSo);
  }
}
