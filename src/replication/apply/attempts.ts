import { GENERATED_DIFFERS } from '../../catalog/sql/generated-columns.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Together } from './bulk/bulk-changes.ts';
import type { RowWriter } from './role.ts';

/** How one attempt replays a transaction. */
export interface Attempt {
  /** True if every result is checked before PREPARE TRANSACTION is sent. That costs a round trip. */
  readonly careful: boolean;
  /** Which changes of a large transaction are combined into one statement. */
  readonly together: Together;
  readonly writer: RowWriter;
}

/**
 * The attempts at one transaction, in order; the error of the last one is final. A row that is not found can be one of
 * several equal rows that another transaction changed meanwhile, so even a similar attempt can succeed.
 */
export const ATTEMPTS: readonly Attempt[] = [
  { careful: false, together: 'all', writer: 'client' },
  { careful: true, together: 'keyless', writer: 'proxy' },
  { careful: true, together: 'none', writer: 'client' },
  { careful: true, together: 'none', writer: 'proxy' },
];

/** Which attempt follows one that was rolled back: the next of ATTEMPTS, or the same one with what it has learned. */
export type Retry = 'next' | 'same';

/** An attempt that ended with an error. */
export interface FailedAttempt {
  readonly attempt: Attempt;
  readonly error: PgError;
  /** True if one statement changed several rows that the origin changed one by one. */
  readonly usedBulk: boolean;
  /** True if an UPDATE assumed that an identity column outside the key stays. */
  readonly assumedIdentity: boolean;
  readonly usedClientRole: boolean;
  /** Scans the transaction for session messages that the attempt did not know. True if the next attempt has some. */
  findSessions(): Promise<boolean>;
  /** Waives the constraint that the error names. False if it names none, or if that was tried already. */
  waiveCheck(): boolean;
  /** Waives the checks of deferrable keys. False if the error is about something else, or if that was tried already. */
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

/** The first rule that applies decides. The order matters, because `findSessions` and the waivers have effects. */
const RETRY_RULES: readonly RetryRule[] = [
  // A key was there twice for a moment, in a table that a restricted role writes.
  { applies: (failed) => failed.waiveKeys(), retry: 'same' },
  // Combined changes can meet a duplicate that the same changes one by one do not.
  { applies: ({ error, usedBulk }) => usedBulk && DUPLICATE.test(error.sqlstate), retry: 'next' },
  // An UPDATE of an identity column has missed its row, and left the old key in place.
  { applies: ({ error, assumedIdentity }) => assumedIdentity && DUPLICATE.test(error.sqlstate), retry: 'next' },
  // The client may have written the row in another role's function.
  { applies: ({ error, usedClientRole }) => usedClientRole && DEPENDS_ON_ROLE.test(error.sqlstate), retry: 'next' },
  // A session message follows its rows, so the replay of a large transaction can fail before it reads the message.
  { applies: (failed) => !INDEPENDENT_OF_SETTINGS.test(failed.error.sqlstate) && failed.findSessions(), retry: 'same' },
  // The origin's UPDATE may not have recomputed the generated column, and a careful attempt does not either.
  { applies: ({ error, attempt }) => error.sqlstate === GENERATED_DIFFERS && !attempt.careful, retry: 'next' },
  // The row passed its CHECK and NOT NULL constraints on the origin.
  { applies: (failed) => failed.waiveCheck(), retry: 'same' },
];

/** Returns undefined if no other attempt can avoid the error. */
export async function retryAfter(failed: FailedAttempt): Promise<Retry | undefined> {
  for (const { applies, retry } of RETRY_RULES) if (await applies(failed)) return retry;
  return undefined;
}
