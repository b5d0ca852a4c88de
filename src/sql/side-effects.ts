import { hashName } from './hash-name.ts';

/**
 * The side-effect analysis of one database. A statement cannot take the fast path if it names a function or relation in
 * `unbounded`. A fast-path statement runs only built-in code, changes no catalog or large object, and uses only the
 * sequences listed here. Names are unqualified, because their schema depends on the session's search_path.
 */
export interface SideEffects {
  /**
   * Functions with unknown effects, and relations that may run such functions through a trigger, default or cascade.
   */
  readonly unbounded: readonly string[];
  /** The OIDs of the sequences that each table's defaults use. */
  readonly sequences: readonly (readonly [table: string, sequences: readonly number[]])[];
}

/** The names and key words of a statement, hashed with `hashName`. */
export type WordHashes = readonly number[];

const USES_DEFAULTS: ReadonlySet<number> = new Set(['insert', 'default'].map(hashName));

/** The side-effect analysis, indexed by hashed name. If two names collide, the hash has the effects of both. */
export class HashedSideEffects {
  readonly source: SideEffects;
  readonly #unbounded: ReadonlySet<number>;
  readonly #sequences = new Map<number, readonly number[]>();

  constructor(source: SideEffects) {
    this.source = source;
    this.#unbounded = new Set(source.unbounded.map(hashName));
    for (const [table, sequences] of source.sequences) {
      const word = hashName(table);
      this.#sequences.set(word, [...(this.#sequences.get(word) ?? []), ...sequences]);
    }
  }

  allowsFastPath(words: WordHashes): boolean {
    return !words.some((word) => this.#unbounded.has(word));
  }

  /** Returns the OIDs of the sequences that a fast-path statement may use. */
  sequencesOf(words: WordHashes): readonly number[] {
    if (!words.some((word) => USES_DEFAULTS.has(word))) return [];
    return words.flatMap((word) => this.#sequences.get(word) ?? []);
  }
}
