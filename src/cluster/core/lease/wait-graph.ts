import type { Wait } from './long-transactions.ts';

/** A set of transactions, with one bit for each. */
type Bits = Int32Array;

const add = (bits: Bits, index: number): void => void (bits[index >> 5] |= 1 << index);
const has = (bits: Bits, index: number): boolean => (bits[index >> 5] & (1 << index)) !== 0;

/**
 * Answers whether one transaction waits for another, directly or indirectly. The graph is built at the first call of
 * `hasPath`. It can be dense, because every consumer of a job queue may wait for every consumer on the other nodes. The
 * search therefore uses bit sets, and follows 32 edges at a time.
 */
export class WaitGraph {
  readonly #waits: Iterable<Wait>;
  readonly #indexes = new Map<string, number>();
  #holders: readonly Bits[] | undefined;
  readonly #reached: (Bits | undefined)[] = [];

  constructor(waits: Iterable<Wait>) {
    this.#waits = waits;
  }

  hasPath(waiter: string, holder: string): boolean {
    this.#holders ??= this.#read();
    const from = this.#indexes.get(waiter);
    const to = this.#indexes.get(holder);
    if (from === undefined || to === undefined) return waiter === holder;
    return has((this.#reached[from] ??= search(this.#holders, from)), to);
  }

  #read(): Bits[] {
    const lists: number[][] = [];
    const indexOf = (name: string): number => {
      const index = this.#indexes.get(name) ?? lists.push([]) - 1;
      this.#indexes.set(name, index);
      return index;
    };
    for (const [waiter, holder] of this.#waits) lists[indexOf(waiter)].push(indexOf(holder));
    return lists.map((holders) => {
      const bits = new Int32Array(Math.ceil(lists.length / 32));
      for (const holder of holders) add(bits, holder);
      return bits;
    });
  }
}

function search(holders: readonly Bits[], start: number): Bits {
  const reached = new Int32Array(holders[start].length);
  const waiters = [start];
  add(reached, start);
  for (const waiter of waiters) {
    for (let word = 0; word < reached.length; word++) {
      let found = holders[waiter][word] & ~reached[word];
      reached[word] |= found;
      for (; found !== 0; found &= found - 1) waiters.push(32 * word + 31 - Math.clz32(found & -found));
    }
  }
  return reached;
}
