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
  /** The columns whose assignment in ON CONFLICT DO UPDATE may lock a row FOR UPDATE. */
  readonly keyColumns?: readonly string[];
  /**
   * The further names through which a statement reads a table that it does not name: those of any statement, and those
   * of a statement that writes. Undefined if one of them cannot be recognized.
   */
  readonly indirect?: { readonly always: readonly string[]; readonly inWrites: readonly string[] } | undefined;
}

/** These read no user's table. An operator needs them most while a commit hangs. */
const STATUS_NAMES = new Set(['multimaster', 'pg_stat_activity', 'pg_locks', 'pg_blocking_pids'].map(hashName));

/** The names and key words of a statement, hashed with `hashName`. */
export type WordHashes = readonly number[];

const USES_DEFAULTS: ReadonlySet<number> = new Set(['insert', 'default'].map(hashName));
const [DO, UPDATE, WHERE, RETURNING, MERGE] = ['do', 'update', 'where', 'returning', 'merge'].map(hashName);

/** The side-effect analysis, indexed by hashed name. If two names collide, the hash has the effects of both. */
export class HashedSideEffects {
  readonly source: SideEffects;
  readonly #unbounded: ReadonlySet<number>;
  readonly #keyColumns: ReadonlySet<number>;
  readonly #indirect: ReadonlySet<number>;
  readonly #indirectInWrites: ReadonlySet<number>;
  readonly #sequences = new Map<number, readonly number[]>();

  constructor(source: SideEffects) {
    this.source = source;
    this.#unbounded = new Set(source.unbounded.map(hashName));
    this.#keyColumns = new Set(source.keyColumns?.map(hashName));
    this.#indirect = new Set(source.indirect?.always.map(hashName));
    this.#indirectInWrites = new Set(source.indirect?.inWrites.map(hashName));
    for (const [table, sequences] of source.sequences) {
      const word = hashName(table);
      this.#sequences.set(word, [...(this.#sequences.get(word) ?? []), ...sequences]);
    }
  }

  allowsFastPath(words: WordHashes): boolean {
    return !words.some((word) => this.#unbounded.has(word));
  }

  /** Whether a statement reads only tables that it names. */
  readsOnlyNamed(words: WordHashes, mayWrite: boolean): boolean {
    if (this.source.indirect === undefined) return false;
    if (words.some((word) => this.#unbounded.has(word) && !STATUS_NAMES.has(word))) return false;
    return !words.some((word) => this.#indirect.has(word) || (mayWrite && this.#indirectInWrites.has(word)));
  }

  /**
   * Whether a fast-path statement may lock a row without changing it, or more strongly than its change does. ON
   * CONFLICT DO UPDATE locks the row before it tests its WHERE clause, and does so FOR UPDATE if it assigns to a key
   * column, even the same value. MERGE locks a concurrently updated row before it chooses an action.
   */
  locksBeyondChanges(words: WordHashes): boolean {
    let isUpsert = false;
    let isAssigning = false;
    for (let i = 0; i < words.length; i++) {
      const word = words[i];
      if (word === MERGE || (isUpsert && word === WHERE) || (isAssigning && this.#keyColumns.has(word))) return true;
      if (word === DO && words.at(i + 1) === UPDATE) isUpsert = isAssigning = true;
      else if (word === RETURNING) isAssigning = false;
    }
    return false;
  }

  /** Returns the OIDs of the sequences that a fast-path statement may use. */
  sequencesOf(words: WordHashes): readonly number[] {
    if (!words.some((word) => USES_DEFAULTS.has(word))) return [];
    return words.flatMap((word) => this.#sequences.get(word) ?? []);
  }
}
