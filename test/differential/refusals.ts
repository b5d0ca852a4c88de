import type { Request } from './program.ts';

/** A statement that a cluster may refuse although one server runs it. */
export interface Refusal {
  /** Matches the SQLSTATE and the message. */
  readonly error: RegExp;
  readonly isAbout?: (request: Request) => boolean;
  /** The SQLSTATE with which one server must have failed. */
  readonly inPlaceOf?: string;
  /** The page of docs/reference that documents the refusal, and a quotation from it, which a test verifies. */
  readonly page: string;
  readonly words: string;
}

export const REFUSALS: readonly Refusal[] = [
  {
    error: /^0A000 a statement cannot take an advisory lock for the session and release it/,
    page: 'advisory-locks.md',
    words: 'taking and releasing a session lock within one statement or function',
  },
  {
    error: /^0A000 PREPARE and cursors cannot take advisory locks/,
    page: 'advisory-locks.md',
    words: 'SQL-level PREPARE of a locking statement, and cursors over one',
  },
  {
    error: /^0A000 cannot PREPARE while holding both session-level and transaction-level locks/,
    page: 'advisory-locks.md',
    words: 'holds one key at both session and transaction level',
  },
  {
    error: /^0A000 cannot PREPARE a transaction that holds advisory locks/,
    page: 'two-phase.md',
    words: 'advisory lock',
  },
  {
    error: /^0A000 a permanent object cannot depend on a temporary one/,
    page: 'limits.md',
    words: 'A permanent object cannot depend on a temporary one',
  },
  {
    error: /^0A000 values of a row type cannot be written in the transaction that creates or alters it/,
    page: 'limits.md',
    words: 'Writing values of a composite type in the transaction that creates or alters the type',
  },
  {
    error: /^0A000 a cursor WITH HOLD whose query may write is not supported/,
    page: 'procedures.md',
    words: 'the transaction has changed a table with a deferrable trigger or constraint',
  },
  {
    error: /^0A000 a cursor WITH HOLD whose query may write cannot be declared here/,
    page: 'procedures.md',
    words: 'Such a cursor is refused if it is declared in a function',
  },
  {
    error: /^40001 could not determine whether the query of a cursor WITH HOLD writes/,
    page: 'procedures.md',
    words: "Just after a schema change, a function's cursor can fail with 40001",
  },
  {
    error: /^0A000 RESET ALL in a function is not supported after LISTEN/,
    page: 'known-problems.md',
    words: 'runs `RESET ALL` after LISTEN or UNLISTEN',
  },
  {
    error: /^40001 could not serialize access due to concurrent use of an advisory lock/,
    inPlaceOf: '23505',
    page: 'advisory-locks.md',
    words: 'A duplicate key in such a statement is treated the same way',
  },
  {
    error: /^42(883|P01) .*pg_temp\./,
    inPlaceOf: '3F000',
    page: 'limits.md',
    words: 'The temporary schema exists earlier than on one server',
  },
  {
    error: /^2D000/,
    isAbout: (request) =>
      'pipeline' in request && request.pipeline.length > 1 && request.pipeline.some((sql) => sql.startsWith('CALL')),
    page: 'procedures.md',
    words: 'its pipeline has another statement before the next Sync',
  },
];

/** Whether `error` is a documented refusal. `wanted` is the single server's error, if any. */
export const isListed = (request: Request, error: string, wanted = ''): boolean =>
  REFUSALS.some(
    (refusal) =>
      refusal.error.test(error) && refusal.isAbout?.(request) !== false && wanted.startsWith(refusal.inPlaceOf ?? ''),
  );
