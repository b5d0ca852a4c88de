import pLimit from 'p-limit';
import { assert } from '../../../runtime/assert.ts';
import { withTimeout } from '../../../runtime/deadline.ts';
import { calmRate, orderedRate } from './sequence-rate.ts';
import { Congestion } from './congestion.ts';

/** Orders the statements and handovers of one sequence on this node. */
export class SequenceTurns {
  /** The version of the database's blocks in which this node was found to be the front. */
  frontIn: object | undefined;
  /** The time of the last failed attempt to become the front. */
  failedAt = -Infinity;
  /** The time at which a statement last used the sequence without a turn, because of its rate. */
  skippedAt = -Infinity;
  readonly congestion = new Congestion();
  readonly rate = orderedRate();
  /** The running statements, each with the time at which its turn began. */
  readonly #running = new Map<object, number>();
  readonly #weak = new WeakSet<object>();
  readonly #rate = calmRate();
  #isCalm = true;
  #onEnd: (() => void) | undefined;
  readonly #tasks = pLimit(1);

  get isCalm(): boolean {
    return this.#isCalm;
  }

  get hasTasks(): boolean {
    return this.#tasks.activeCount + this.#tasks.pendingCount > 0;
  }

  /** The milliseconds for which the latest of the running statements has run, or Infinity if there is none. */
  get youngest(): number {
    return performance.now() - Math.max(...this.#running.values());
  }

  /** Whether a statement that has the privilege to use the sequence has run for less than `limit` milliseconds. */
  isReservedFor(limit: number): boolean {
    return [...this.#running].some(([one, began]) => !this.#weak.has(one) && performance.now() - began < limit);
  }

  /** Runs a task after all earlier ones. */
  enqueue<Result>(task: () => Promise<Result>): Promise<Result> {
    return this.#tasks(task);
  }

  begin(statement: object, isWeak = false): void {
    if (isWeak) this.#weak.add(statement);
    this.#isCalm = this.#rate.take(performance.now());
    this.#running.set(statement, performance.now());
  }

  end(statement: object): void {
    if (this.#running.delete(statement)) this.#onEnd?.();
  }

  /** Waits until each running statement has ended or has run for `limit` milliseconds. Only a task may call this. */
  async drain(limit: number): Promise<void> {
    assert(this.hasTasks, 'the statements of a sequence are drained outside a task');
    while (this.youngest < limit)
      await withTimeout(new Promise<void>((resolve) => (this.#onEnd = resolve)), limit - this.youngest, undefined);
  }
}
