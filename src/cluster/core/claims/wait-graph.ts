import type { Wait } from '../long-transactions.ts';

/** Tells who waits for whom through any number of others. It reads the waits when it is first asked. */
export class WaitGraph {
  readonly #waits: Iterable<Wait>;
  #holders: Map<string, Wait[]> | undefined;
  readonly #reached = new Map<string, Set<string>>();

  constructor(waits: Iterable<Wait>) {
    this.#waits = waits;
  }

  leads(waiter: string, holder: string): boolean {
    return (this.#reached.get(waiter) ?? this.#search(waiter)).has(holder);
  }

  #search(start: string): Set<string> {
    this.#holders ??= this.#read();
    const reached = new Set([start]);
    for (const waiter of reached) for (const [, holder] of this.#holders.get(waiter) ?? []) reached.add(holder);
    this.#reached.set(start, reached);
    return reached;
  }

  #read(): Map<string, Wait[]> {
    const byWaiter = new Map<string, Wait[]>();
    for (const wait of this.#waits) {
      const known = byWaiter.get(wait[0]);
      if (known === undefined) byWaiter.set(wait[0], [wait]);
      else known.push(wait);
    }
    return byWaiter;
  }
}
