import { GENERATED_DIFFERS } from '../../catalog/sql/constants.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Batching } from './bulk/bulk-changes.ts';
import type { RowWriter } from './roles/role.ts';

/** How one attempt replays a transaction. */
export interface Attempt {
  /** True if every result is checked before PREPARE TRANSACTION is sent. That costs a round trip. */
  readonly careful: boolean;
  /** Selects the changes of a large transaction that are combined into one statement. */
  readonly batching: Batching;
  readonly writer: RowWriter;
}

/**
 * The options for each attempt to replay a transaction, in order. The error of the last attempt is final.
 *
 * A retry can help regardless of its options. If a table has identical rows, the replay picks any one of them, and a
 * concurrent transaction may have changed that row. The next attempt then picks another.
 */
export const ATTEMPTS: readonly Attempt[] = [
  { careful: false, batching: 'all', writer: 'client' },
  { careful: true, batching: 'keyless', writer: 'proxy' },
  { careful: true, batching: 'none', writer: 'client' },
  { careful: true, batching: 'none', writer: 'proxy' },
];

/**
 * The attempt to make after a rollback:
 *
 * - 'next': the next entry of ATTEMPTS.
 * - 'same': the same entry again, with a constraint disabled or with the client's settings applied.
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
  /** Scans the transaction for client settings that the failed attempt did not apply. Returns true if there are any. */
  findSessions(): Promise<boolean>;
  /**
   * Disables the violated constraint for the next attempt. Returns false if the error names no constraint, or if that
   * constraint was already disabled.
   */
  waiveCheck(): boolean;
  /** Disables deferrable keys for the next attempt. False if they did not cause the error, or were already disabled. */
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
/**
 * Errors that the client's settings cannot explain: duplicate and missing keys, lost connections, conflicts, and
 * failures of the server.
 */
const INDEPENDENT_OF_SETTINGS = /^(2350[35]|08|40|5[3-8])/;

/** The first matching rule decides. The order matters, because the methods of FailedAttempt have side effects. */
const RETRY_RULES: readonly RetryRule[] = [
  // A deferrable key had a temporary duplicate. Replay as the table's owner is a security-restricted operation, in
  // which PostgreSQL cannot defer the key's check.
  { applies: (failed) => failed.waiveKeys(), retry: 'same' },
  // Combined changes can hit a duplicate key that the same changes do not hit when applied one by one.
  { applies: ({ error, usedBulk }) => usedBulk && DUPLICATE.test(error.sqlstate), retry: 'next' },
  // An UPDATE assumed that an identity column was unchanged. If that was wrong, the UPDATE found no row. The row then
  // kept its old key, and a later change may have collided with that key.
  { applies: ({ error, assumedIdentity }) => assumedIdentity && DUPLICATE.test(error.sqlstate), retry: 'next' },
  // The replay used the client's role, but on the origin a SECURITY DEFINER function may have written the row under
  // another role.
  { applies: ({ error, usedClientRole }) => usedClientRole && DEPENDS_ON_ROLE.test(error.sqlstate), retry: 'next' },
  // The client's settings are sent after its rows, so a large replay may have failed before it read those settings.
  { applies: (failed) => !INDEPENDENT_OF_SETTINGS.test(failed.error.sqlstate) && failed.findSessions(), retry: 'same' },
  // The replay recomputed a generated column that the origin's UPDATE may have left alone. An attempt with `careful`
  // avoids recomputing it.
  { applies: ({ error, attempt }) => error.sqlstate === GENERATED_DIFFERS && !attempt.careful, retry: 'next' },
  // A CHECK or NOT NULL constraint that fails here can be skipped, because the row has passed it on the origin.
  // So can one that writes rows.
  { applies: (failed) => failed.waiveCheck(), retry: 'same' },
];

/** Chooses the attempt that follows a failure. Returns undefined if no other attempt can avoid the error. */
export async function retryAfter(failed: FailedAttempt): Promise<Retry | undefined> {
  for (const { applies, retry } of RETRY_RULES) if (await applies(failed)) return retry;
  return undefined;
}
