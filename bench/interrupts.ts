import { BenchError } from './pgbench.ts';

/** Makes Ctrl-C end the run at the next step, so that no server is left running. A second Ctrl-C exits at once. */
export class Interrupts {
  #asked = false;
  readonly #onSignal = (): void => {
    if (this.#asked) process.exit(130);
    this.#asked = true;
  };

  constructor() {
    process.on('SIGINT', this.#onSignal).on('SIGTERM', this.#onSignal);
  }

  check(): void {
    if (this.#asked) throw new BenchError('interrupted');
  }

  end(): void {
    process.off('SIGINT', this.#onSignal).off('SIGTERM', this.#onSignal);
  }
}
