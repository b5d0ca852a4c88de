import type { Search, SearchResult } from '../search.ts';
import { isConflict } from './oracle.ts';
import { generate, type Pair } from './pair.ts';
import { describeOutcome, Testbed, type TestbedOptions } from './testbed.ts';

/** The number of consecutive seeds that run with the same nodes. A node is away in every second round. */
export const ROUND = 25;

export interface PairsResult extends SearchResult {
  /** The seeds in which a transaction failed cleanly with 40001 or 40P01, by error. They are not differences. */
  readonly conflicts: Map<string, number[]>;
}

function add(seeds: Map<string, number[]>, kind: string, seed: number): number {
  const known = seeds.get(kind) ?? [];
  seeds.set(kind, known);
  return known.push(seed);
}

/** Runs the pairs of consecutive seeds. It starts the servers, and replaces them when the cluster is stuck. */
export async function searchPairs(options: TestbedOptions, search: Search): Promise<PairsResult> {
  const { firstSeed, continues, without, shown, report } = search;
  const result = { programs: 0, seeds: new Map<string, number[]>(), conflicts: new Map<string, number[]>() };

  function* restOfRound(): Generator<Pair> {
    do yield generate(firstSeed + result.programs++, without);
    while ((firstSeed + result.programs) % ROUND !== 0 && continues(result.programs));
  }

  async function runRound(testbed: Testbed): Promise<void> {
    const first = firstSeed + result.programs;
    const round = Math.floor(first / ROUND);
    const away = round % 2 === 1 ? testbed.nodes[(round >> 1) % testbed.nodes.length] : undefined;
    for (const [at, outcome] of (await testbed.round(restOfRound(), away)).entries()) {
      const { difference, run, pair } = outcome;
      const lease = pair.transactions.some(({ withoutLease }) => withoutLease === true) ? 'without' : 'with';
      for (const { error } of run.history.flat().filter(isConflict))
        add(result.conflicts, `"${error}" ${lease} the lease`, first + at);
      if (difference !== undefined && add(result.seeds, difference.kind, first + at) <= shown)
        report([`seed ${first + at}: ${difference.kind}`, ...describeOutcome(outcome)].join('\n  '));
    }
  }

  while (continues(result.programs)) {
    const testbed = await Testbed.start(options);
    try {
      do await runRound(testbed);
      while (!testbed.isBroken && continues(result.programs));
    } finally {
      await testbed.stop();
    }
  }
  return result;
}
