/** The modes of table locks that block writers, as LOCK TABLE spells them, from the weakest to the strongest. */
export const STRONG_MODES = ['SHARE', 'SHARE ROW EXCLUSIVE', 'EXCLUSIVE', 'ACCESS EXCLUSIVE'] as const;

export type StrongMode = (typeof STRONG_MODES)[number];

/** A relation that a statement will lock, by the name that the statement gives it. */
export interface NamedLock {
  /** Empty if search_path decides. */
  readonly schema: string;
  /** Empty for all relations of the schema. */
  readonly name: string;
  readonly mode: StrongMode;
  /** True if the statement also locks the partitions and child tables. */
  readonly recurses: boolean;
  /**
   * The other tables that it locks: that of an index, those that DROP TABLE or DROP CONSTRAINT takes a partition or a
   * foreign key from, or those that TRUNCATE CASCADE empties.
   */
  readonly related?: 'indexed' | 'dropped' | 'constraint' | 'referencing';
  readonly constraint?: string;
}

/** What the text of a statement shows of its table locks (docs/internals/migrations.md). */
export interface ForeseenLocks {
  readonly locks: readonly NamedLock[];
  /** Whether the statement takes them before it does anything else, in its course, or only under a condition. */
  readonly when: 'first' | 'later' | 'perhaps';
  readonly noWait: boolean;
  /** The beginning of the text, without any character that could end a comment. */
  readonly summary: string;
}

/** A function or procedure. */
export interface Routine {
  readonly name: string;
  readonly body: string;
}

const MOST_CHARACTERS = 16 * 1024;
const ALTERS = /\balter\s+table\b/i;
const LOCKS = /\b(?:truncate|drop\s+(?:table|index)|create\s+(?:unique\s+)?index|refresh\s+materialized)\b/i;

/**
 * True if the calls of a routine are migrations. Applications call some routines all the time that seldom lock a
 * permanent table, such as those that add a missing partition. Their calls must not wait in advance.
 */
export function migrates({ body }: Routine): boolean {
  if (body.length > MOST_CHARACTERS || !(ALTERS.test(body) || LOCKS.test(body))) return false;
  if (/\b(?:temp|temporary|pg_temp|partition|inherits?)\b/i.test(body)) return false;
  return ALTERS.test(body) || !/\b(?:then|loop)\b/i.test(body);
}
