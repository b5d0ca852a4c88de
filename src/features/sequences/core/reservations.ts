import { max, min } from './turn.ts';
import { TURN_TIMES, type Description, type Position, type Reservation } from './types.ts';

/** The values that a reservation has beyond the position of a quiet sequence. A failure can cost that many. */
const QUIET_WINDOW = 100n;
const LARGEST_WINDOW = 1n << 20n;

/** Decides when this node reserves values of one sequence, and how many. */
export class Reservations {
  /** The latest reservation that is known to have committed. */
  #committed: Reservation | undefined;
  #window: bigint;
  #extendedAt = -Infinity;
  readonly #sequence: Pick<Description, 'unit' | 'last' | 'cache'>;

  constructor(sequence: Pick<Description, 'unit' | 'last' | 'cache'>) {
    this.#sequence = sequence;
    this.#window = QUIET_WINDOW * sequence.cache;
  }

  get committed(): Reservation | undefined {
    return this.#committed;
  }

  learn(found: Reservation | undefined, now: number): void {
    const known = this.#committed;
    if (found === undefined || found.era < (known?.era ?? 0)) return;
    if (found.era === known?.era && found.position <= known.position) return;
    if (found.era === known?.era) this.#resize(now);
    this.#committed = found;
  }

  #resize(now: number): void {
    const isBusy = now - this.#extendedAt < TURN_TIMES.busy;
    const quiet = QUIET_WINDOW * this.#sequence.cache;
    this.#window = max(quiet, isBusy ? min(2n * this.#window, LARGEST_WINDOW) : this.#window / 2n);
    this.#extendedAt = now;
  }

  /** The values that are reserved beyond a position. Negative if the position itself is not. */
  remaining(position: Position, era: number): bigint {
    const known = this.#committed;
    if (known === undefined || known.era < era || known.position < position) return -1n;
    return (known.position - position) / this.#sequence.unit;
  }

  /** Whether the next reservation should be made now, so that no commit has to wait for it. */
  isDue(position: Position, era: number): boolean {
    const remaining = this.remaining(position, era);
    const { unit, last } = this.#sequence;
    return remaining < 0n || (2n * remaining < this.#window && this.#committed!.position + unit <= last);
  }

  /** Whether a failure would skip more values than it may for a quiet sequence. */
  isExcessive(position: Position, era: number): boolean {
    return this.remaining(position, era) > QUIET_WINDOW * this.#sequence.cache;
  }

  next(position: Position, era: number, now: number): Reservation {
    const { unit, last, cache } = this.#sequence;
    if (now - this.#extendedAt >= TURN_TIMES.idle || era > (this.#committed?.era ?? 0))
      this.#window = QUIET_WINDOW * cache;
    const called = position | 1n;
    const values = min(this.#window - 1n, (last - called) / unit);
    return { era: Math.max(era, this.#committed?.era ?? 0), position: called + values * unit };
  }
}
