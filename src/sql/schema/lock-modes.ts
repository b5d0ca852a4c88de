/** The modes of table locks that block writers, as LOCK TABLE spells them, from the weakest to the strongest. */
export const STRONG_MODES = ['SHARE', 'SHARE ROW EXCLUSIVE', 'EXCLUSIVE', 'ACCESS EXCLUSIVE'] as const;

export type StrongMode = (typeof STRONG_MODES)[number];

/** A relation that a statement will lock, by the name that the statement gives it. */
export interface NamedLock {
  /** Empty if the name is unqualified, and so is resolved through search_path. */
  readonly schema: string;
  /** The relation's name. Empty if the statement locks all relations of the schema. */
  readonly name: string;
  readonly mode: StrongMode;
  /** True if the statement also locks the partitions and child tables. */
  readonly recurses: boolean;
  /**
   * Which other tables the statement also locks:
   *
   * - `indexed`: the table of the named index.
   * - `dropped`: the tables that lose a partition or foreign key through DROP TABLE.
   * - `constraint`: the table at the other end of a foreign key that DROP CONSTRAINT removes.
   * - `referencing`: the tables that TRUNCATE CASCADE empties.
   * - `type`: the tables that store values of the named type (catalog/sql/ddl/stored-names.sql).
   * - `row type`: the tables that store values of the named table's row type.
   */
  readonly related?: 'indexed' | 'dropped' | 'constraint' | 'referencing' | 'type' | 'row type';
  readonly constraint?: string;
}

/** The table locks that can be predicted from the text of a statement (docs/internals/migrations.md). */
export interface ForeseenLocks {
  readonly locks: readonly NamedLock[];
  /** When the locks are taken: before any other work (`first`), during it (`later`), or possibly never (`perhaps`). */
  readonly when: 'first' | 'later' | 'perhaps';
  readonly noWait: boolean;
  /** True if the statement is local to the session, provided that all tables in `locks` are temporary. */
  readonly mayBeLocal?: boolean;
  /** The start of the statement, for use in an SQL comment. Characters that could end the comment are removed. */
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

/** Whether a body may release a table lock by an error that it catches. Such a lock is not replayed at COMMIT. */
const releasesLock = (body: string): boolean =>
  [/\block\s/i, /\braise\b/i, /\bexception\s+when\b/i].every((part) => part.test(body));

/**
 * Whether a call of this routine counts as a migration, and so first waits for the transactions that use its tables.
 * The heuristic excludes routines that are called often but seldom lock a permanent table, such as a routine that adds
 * a partition if it is missing.
 */
export function migrates({ body }: Routine): boolean {
  if (body.length > MAX_BODY_LENGTH) return false;
  if (releasesLock(body)) return true;
  if (!ALTERS.test(body) && !LOCKS.test(body)) return false;
  if (/\b(?:temp|temporary|pg_temp|partition|inherits?)\b/i.test(body)) return false;
  return ALTERS.test(body) || !/\b(?:then|loop)\b/i.test(body);
}
