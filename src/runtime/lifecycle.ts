/** A call that `Lifecycle.timer` has created. It is either pending or not. */
export interface Timer {
  /** Schedules the call, unless it is pending or the service has stopped. */
  start(milliseconds: number): void;
  cancel(): void;
}

/**
 * Records whether a service has stopped, and owns the service's timers. No timer fires after `stop`, and no sleep
 * outlasts it. A stopped service never starts again.
 */
export class Lifecycle {
  #isStopped = false;
  /** The functions that cancel the pending timers. */
  readonly #pending = new Set<() => void>();
  readonly #sleeps = new Set<() => void>();

  /** This is a method, because TypeScript assumes that a property does not change during an `await`. */
  isStopped(): boolean {
    return this.#isStopped;
  }

  stop(): void {
    this.#isStopped = true;
    for (const cancel of this.#pending) cancel();
    this.wake();
  }

  /** With `ref: false`, the pending timer does not keep the process alive. */
  timer(callback: () => void, { ref = true }: { readonly ref?: boolean } = {}): Timer {
    let timeout: NodeJS.Timeout | undefined;
    const cancel = (): void => {
      clearTimeout(timeout);
      timeout = undefined;
      this.#pending.delete(cancel);
    };
    const start = (milliseconds: number): void => {
      if (this.#isStopped || timeout !== undefined) return;
      timeout = setTimeout(() => {
        cancel();
        callback();
      }, milliseconds);
      if (!ref) timeout.unref();
      this.#pending.add(cancel);
    };
    return { start, cancel };
  }

  /** Calls `callback` once, unless the service stops first. */
  after(milliseconds: number, callback: () => void): void {
    this.timer(callback).start(milliseconds);
  }

  /** Calls `callback` repeatedly, until the service stops. */
  every(milliseconds: number, callback: () => void): void {
    if (this.#isStopped) return;
    const interval = setInterval(callback, milliseconds);
    this.#pending.add(() => clearInterval(interval));
  }

  /** Resolves after the given time, or at `wake`. It does not wait after `stop`, so a loop must check `isStopped`. */
  sleep(milliseconds: number): Promise<void> {
    if (this.#isStopped) return Promise.resolve();
    return new Promise((resolve) => {
      const end = (): void => {
        clearTimeout(timeout);
        this.#sleeps.delete(end);
        resolve();
      };
      const timeout = setTimeout(end, milliseconds);
      this.#sleeps.add(end);
    });
  }

  /** Ends the sleeps in progress. */
  wake(): void {
    for (const end of this.#sleeps) end();
  }
}
