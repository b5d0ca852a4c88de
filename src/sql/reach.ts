import { hashName } from './hash-name.ts';

/**
 * How far a statement can reach by the names in its text, in one database. One that is *confined* runs nothing but
 * PostgreSQL's own code on the rows of its tables: it changes no catalog and no large object, and takes values of known
 * sequences only. Names are bare, since which schema a name resolves to is the session's secret.
 */
export interface Reach {
  /** Functions that may do anything, and relations behind which one may run: by a trigger, a default, a cascade. */
  readonly unbounded: readonly string[];
  /** Object ids of the sequences that a table's defaults take their values from. */
  readonly sequences: readonly (readonly [table: string, sequences: readonly number[]])[];
}

/** All names and key words of a statement's text, by `hashName`. */
export type Words = readonly number[];

const USES_DEFAULTS: ReadonlySet<number> = new Set(['insert', 'default'].map(hashName));

/** A `Reach` for words. Where two names have one hash, it is taken for both. */
export class HashedReach {
  readonly source: Reach;
  readonly #unbounded: ReadonlySet<number>;
  readonly #sequences = new Map<number, readonly number[]>();

  constructor(source: Reach) {
    this.source = source;
    this.#unbounded = new Set(source.unbounded.map(hashName));
    for (const [table, sequences] of source.sequences) {
      const word = hashName(table);
      this.#sequences.set(word, [...(this.#sequences.get(word) ?? []), ...sequences]);
    }
  }

  confines(words: Words): boolean {
    return !words.some((word) => this.#unbounded.has(word));
  }

  /** Those that a confined statement may take values of. */
  sequencesOf(words: Words): readonly number[] {
    if (!words.some((word) => USES_DEFAULTS.has(word))) return [];
    return words.flatMap((word) => this.#sequences.get(word) ?? []);
  }
}
