import type { RunResult } from '../consistency/run.ts';

/** The tolerated share of transactions that fail with 40001. A smaller sample is not judged. */
const [TOLERATED_SHARE, SMALLEST_SAMPLE] = [0.02, 1000];

/** Counts serialization failures at READ COMMITTED, where a single server has none. Faults cause a few. */
export class ConflictRate {
  #failed = 0;
  #total = 0;

  add({ transactions, failures }: Pick<RunResult, 'transactions' | 'failures'>): void {
    const { 40001: failed = 0 } = failures;
    this.#failed += failed;
    this.#total += transactions + failed;
  }

  get isHigh(): boolean {
    return this.#total >= SMALLEST_SAMPLE && this.#failed > TOLERATED_SHARE * this.#total;
  }

  get text(): string {
    return `${this.#failed} of ${this.#total} transactions at READ COMMITTED failed with 40001`;
  }
}
