// Separates real differences from those that a concurrent schema change causes.
import { isDeepStrictEqual } from 'node:util';
import type { Difference } from './report.ts';

/** The readings in a row in which a definition must differ in the same way, and the limit of all readings. */
const [STABLE_READINGS, MAX_READINGS] = [4, 12];

export const notCompared = ({ database, object }: Difference): Difference => ({
  kind: 'interrupted',
  ...(database !== undefined && { database }),
  object,
  nodes: {},
});

const isAboutContent = ({ kind }: Difference): boolean => kind === 'data' || kind === 'schema';

/** Replaces the differences of data and schema that the previous pass did not find. */
export function confirmedBy(previous: readonly Difference[], differences: readonly Difference[]): Difference[] {
  const keyOf = ({ kind, database, object }: Difference): string => JSON.stringify([kind, database, object]);
  const known = new Set(previous.map(keyOf));
  return differences.map((one) => (!isAboutContent(one) || known.has(keyOf(one)) ? one : notCompared(one)));
}

export interface SchemaReading {
  readonly differences: readonly Difference[];
  /** The objects that all nodes have, with the same definition. */
  readonly equal: readonly string[];
}

/**
 * Collects repeated readings of a schema. Functions such as pg_get_indexdef() ignore the snapshot, so beside a
 * migration, each node prints the definition of a slightly different moment.
 */
export class SchemaReadings {
  readonly #equal = new Set<string>();
  #last = new Map<string, { readonly difference: Difference; readonly times: number }>();
  #count = 0;

  /** Returns the result, or undefined if another reading is needed. `isExact` means that nothing has committed. */
  add({ differences, equal }: SchemaReading, isExact: boolean): readonly Difference[] | undefined {
    if (isExact) return differences;
    for (const object of equal) this.#equal.add(object);
    const open = differences
      .filter(({ object }) => !this.#equal.has(object))
      .map((difference) => {
        const before = this.#last.get(difference.object);
        return { difference, times: isDeepStrictEqual(before?.difference, difference) ? before!.times + 1 : 1 };
      });
    this.#last = new Map(open.map((one) => [one.difference.object, one]));
    if (++this.#count < MAX_READINGS && open.some(({ times }) => times < STABLE_READINGS)) return undefined;
    return open.map(({ difference, times }) => (times < STABLE_READINGS ? notCompared(difference) : difference));
  }
}
