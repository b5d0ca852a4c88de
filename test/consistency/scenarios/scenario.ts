import type pg from 'pg';

export const LEVELS = ['READ COMMITTED', 'REPEATABLE READ'] as const;
export type Level = (typeof LEVELS)[number];

export type Step = string | pg.QueryConfig;

/** The statements of a session: a list runs in a transaction block, and a single string runs in autocommit mode. */
export type SessionSteps = readonly Step[] | string;

/** SQLSTATEs with which one of the sessions may end, by level. */
export type Errors = Readonly<Record<Level, readonly string[]>>;

/**
 * Concurrent transactions, in the style of PostgreSQL's isolation tests. They run in every interleaving on one server,
 * and in some or all interleavings on a cluster. A scenario also has its text for
 * docs/internals/conflict-scenarios.md, which is checked against the results.
 */
export interface Scenario {
  /** The scenario's title in the manual's table. */
  readonly conflict: string;
  /**
   * The statements that create the tables, in a dedicated schema. They run once, or with `changesSchema` before each
   * run.
   */
  readonly tables: readonly string[];
  readonly changesSchema?: boolean;
  /** The SQL that restores the initial rows before each run. */
  readonly rows: string;
  readonly sessions: readonly SessionSteps[];
  /** The query for the final state that is compared. */
  readonly state: string;
  readonly server: { readonly text: string; readonly errors: Errors };
  readonly cluster: { readonly text: string; readonly errors: Errors };
}

export interface Section {
  readonly title: string;
  readonly scenarios: readonly Scenario[];
}

export const never: Errors = { 'READ COMMITTED': [], 'REPEATABLE READ': [] };
export const always = (...codes: readonly string[]): Errors => ({ 'READ COMMITTED': codes, 'REPEATABLE READ': codes });
export const errors = (readCommitted: readonly string[], repeatableRead: readonly string[]): Errors => ({
  'READ COMMITTED': readCommitted,
  'REPEATABLE READ': repeatableRead,
});
