import { GENERATED_DIFFERS } from '../../catalog/sql/constants.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Batching } from './bulk/bulk-changes.ts';
import type { RowWriter } from './role.ts';

/** How one attempt replays a transaction. */
export interface Attempt {
  /** True if every result is checked before PREPARE TRANSACTION is sent. That costs a round trip. */
  readonly careful: boolean;
  /** Selects the changes of a large transaction that are combined into one statement. */
  readonly batching: Batching;
  readonly writer: RowWriter;
}

/**
 * The attempts to replay a transaction, in order. The error of the last attempt is final. Even a similar attempt can
 * succeed: a row that was not found may be one of several equal rows, which another transaction changed concurrently.
 */
export const ATTEMPTS: readonly Attempt[] = [
  { careful: false, batching: 'all', writer: 'client' },
  { careful: true, batching: 'keyless', writer: 'proxy' },
  { careful: true, batching: 'none', writer: 'client' },
  { careful: true, batching: 'none', writer: 'proxy' },
];

/**
 * The attempt to make after a rollback: the next in ATTEMPTS, or the same again with new waivers or session messages.
 */
export type Retry = 'next' | 'same';

/** An attempt that ended with an error. */
export interface FailedAttempt {
  readonly attempt: Attempt;
  readonly error: PgError;
  /** True if one statement changed several rows that the origin changed one by one. */
  readonly usedBulk: boolean;
  /** True if an UPDATE assumed that an identity column outside the key was unchanged. */
  readonly assumedIdentity: boolean;
  readonly usedClientRole: boolean;
  /** Scans the transaction for session messages that the failed attempt lacked. Returns true if it found any. */
  findSessions(): Promise<boolean>;
  /**
   * Waives the violated constraint for the next attempt. False if the error names no constraint, or it is already
   * waived.
   */
  waiveCheck(): boolean;
  /** Waives the checks of deferrable keys. False if the error has another cause, or if they are already waived. */
  waiveKeys(): boolean;
}

interface RetryRule {
  readonly applies: (failed: FailedAttempt) => boolean | Promise<boolean>;
  readonly retry: Retry;
}

/** unique_violation, exclusion_violation */
const DUPLICATE = /^(23505|23P01)$/;
/** check_violation, insufficient_privilege */
const DEPENDS_ON_ROLE = /^(23514|42501)$/;
/** Duplicate and missing keys, lost connections, conflicts, and failures of the server. */
const INDEPENDENT_OF_SETTINGS = /^(2350[35]|08|40|5[3-8])/;

/** The first matching rule decides. The order matters, because `findSessions` and the waivers have side effects. */
const RETRY_RULES: readonly RetryRule[] = [
  // A deferrable key was temporarily duplicated, and a security-restricted operation cannot defer the check.
  { applies: (failed) => failed.waiveKeys(), retry: 'same' },
  // Combined changes can hit a duplicate key that the same changes do not hit when applied one by one.
  { applies: ({ error, usedBulk }) => usedBulk && DUPLICATE.test(error.sqlstate), retry: 'next' },
  // An UPDATE that changes an identity column did not find its row, so the row still has its old key.
  { applies: ({ error, assumedIdentity }) => assumedIdentity && DUPLICATE.test(error.sqlstate), retry: 'next' },
  // The client may have written the row under another role, in a SECURITY DEFINER function.
  { applies: ({ error, usedClientRole }) => usedClientRole && DEPENDS_ON_ROLE.test(error.sqlstate), retry: 'next' },
  // A session message follows its rows, so the replay of a large transaction can fail before it reads the message.
  { applies: (failed) => !INDEPENDENT_OF_SETTINGS.test(failed.error.sqlstate) && failed.findSessions(), retry: 'same' },
  // The origin's UPDATE may not have recomputed the generated column. A careful attempt avoids recomputing it too.
  { applies: ({ error, attempt }) => error.sqlstate === GENERATED_DIFFERS && !attempt.careful, retry: 'next' },
  // The row passed its CHECK and NOT NULL constraints on the origin.
  { applies: (failed) => failed.waiveCheck(), retry: 'same' },
];

/** Chooses the attempt that follows a failure. Returns undefined if no other attempt can avoid the error. */
export async function retryAfter(failed: FailedAttempt): Promise<Retry | undefined> {
  for (const { applies, retry } of RETRY_RULES) if (await applies(failed)) return retry;
  return undefined;
}
