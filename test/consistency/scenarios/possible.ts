import { COMMITTED } from './run-order.ts';
import type { Outcome } from './target.ts';

/**
 * The SQLSTATEs with which a cluster may abort a transaction that one server would commit. All other results must then
 * be as if that transaction had never run.
 */
const ABORTS: ReadonlySet<string> = new Set(['40001', '40P01', '23505', '23503', '23P01']);

/** The outcomes of a scenario that are possible on a single server. */
export class Possible {
  readonly #outcomes = new Set<string>();
  /** The possible outcomes, without the SQLSTATEs of the failed sessions. */
  readonly #effects = new Set<string>();
  readonly codes = new Set<string>();
  waited = false;

  add(outcome: Outcome): void {
    this.#outcomes.add(keyOf(outcome));
    this.#effects.add(effectOf(outcome));
    for (const { end } of outcome.ends) if (end !== COMMITTED) this.codes.add(end);
    this.waited ||= outcome.waited;
  }

  /** Adds an outcome of only the sessions in `who`, as if the others had rolled back before doing anything. */
  addWithout(outcome: Outcome, who: readonly number[], sessions: number): void {
    const ends = Array.from({ length: sessions }, (_, i) => {
      const at = who.indexOf(i);
      return at === -1 ? { end: 'absent', reads: [] } : outcome.ends[at];
    });
    this.#effects.add(effectOf({ ...outcome, ends }));
  }

  /** Returns the reason why an outcome on the cluster is wrong, or undefined if it is allowed. */
  verdict(outcome: Outcome): string | undefined {
    if (outcome.states.some((state) => state !== outcome.states[0])) return `nodes differ: ${show(outcome)}`;
    if (this.#outcomes.has(keyOf(outcome))) return undefined;
    const strange = outcome.ends.find(({ end }) => end !== COMMITTED && !ABORTS.has(end) && !this.codes.has(end));
    if (strange !== undefined) return `an error that is no lost conflict: ${show(outcome)}`;
    if (this.#effects.has(effectOf(outcome))) return undefined;
    return `one server never comes to this: ${show(outcome)}`;
  }
}

function keyOf({ ends, states }: Outcome): string {
  return JSON.stringify([ends, states[0]]);
}

/** Reduces an outcome to which sessions committed, what they read, and the final state. */
function effectOf({ ends, states }: Outcome): string {
  return JSON.stringify([ends.map(({ end, reads }) => (end === COMMITTED ? reads : 'not')), states[0]]);
}

function show({ ends, states }: Outcome): string {
  const sessions = ends.map(({ end, reads }) => [end, ...reads].join(' '));
  return `${sessions.join(' | ')} → ${[...new Set(states)].join(' <> ')}`;
}
