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
   * The related tables that the statement also locks: the table of an index (`indexed`), tables that lose a partition
   * or foreign key through DROP TABLE (`dropped`) or DROP CONSTRAINT (`constraint`), or tables that TRUNCATE CASCADE
   * empties (`referencing`).
   */
  readonly related?: 'indexed' | 'dropped' | 'constraint' | 'referencing';
  readonly constraint?: string;
}

/** The table locks that can be predicted from the text of a statement (docs/internals/migrations.md). */
export interface ForeseenLocks {
  readonly locks: readonly NamedLock[];
  /** Whether the statement takes the locks before any other work, while it runs, or only conditionally. */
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

const MAX_BODY_LENGTH = 16 * 1024;
const ALTERS = /\balter\s+table\b/i;
const LOCKS = /\b(?:truncate|drop\s+(?:table|index)|create\s+(?:unique\s+)?index|refresh\s+materialized)\b/i;

/**
 * Whether a call of this routine counts as a migration, which waits in advance for the users of its tables. Routines
 * that are called often but seldom lock a permanent table, such as those that add a missing partition, are excluded.
 */
export function migrates({ body }: Routine): boolean {
  if (body.length > MAX_BODY_LENGTH || !(ALTERS.test(body) || LOCKS.test(body))) return false;
  if (/\b(?:temp|temporary|pg_temp|partition|inherits?)\b/i.test(body)) return false;
  return ALTERS.test(body) || !/\b(?:then|loop)\b/i.test(body);
}
