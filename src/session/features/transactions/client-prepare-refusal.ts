import { PgError } from '../../../runtime/errors.ts';
import { refused } from '../../context.ts';
import type { ContextWith } from '../../context.ts';

const ADVISORY_LOCKS = refused(
  'cannot PREPARE a transaction that holds advisory locks in a coordinated database',
  'Lock a row instead, or take the advisory lock for the session.',
);
/**
 * PostgreSQL's own error for a key that is locked at both levels. The hint of ADVISORY_LOCKS would mislead in that
 * case, because it suggests a session-level lock, which the client already holds.
 */
const MIXED_LOCKS = new PgError(
  '0A000',
  'cannot PREPARE while holding both session-level and transaction-level locks on the same object',
);
const RENAMES = refused(
  'cannot PREPARE a transaction that has renamed a schema, a role or an enum label in a coordinated database',
  'End the transaction with COMMIT.',
);
const NAMES_IN_USE = new PgError(
  '55006',
  'cannot rename a schema, a role or an enum label while transactions are prepared',
  {
    hint: 'Retry when pg_prepared_xacts is empty.',
  },
);

/**
 * Returns the error, if any, for a transaction that is incompatible with clients' two-phase commit:
 *
 * - A client cannot prepare a transaction with transaction-level advisory locks. The cluster releases them when the
 *   session ends, and a prepared transaction may outlive its session.
 * - A client cannot prepare a transaction that renames a schema, role or enum label. Nor can such a rename commit as
 *   long as any client-prepared transaction exists. A node that has missed a client-prepared transaction replays it
 *   only after COMMIT PREPARED, and the replay would use the names from before the rename.
 */
export function clientPrepareRefusal({ transaction, advisory, commits }: ContextWith<'advisory'>): PgError | undefined {
  if (transaction.clientPrepared === undefined)
    return transaction.schema.renames && (commits.twoPhase?.known().length ?? 0) > 0 ? NAMES_IN_USE : undefined;
  if (transaction.schema.renames) return RENAMES;
  if (!advisory.mayEndWithTransaction) return undefined;
  return transaction.advisory.mixesLocks ? MIXED_LOCKS : ADVISORY_LOCKS;
}
