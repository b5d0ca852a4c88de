import { PgError } from '../../runtime/errors.ts';
import { refused } from '../context.ts';
import type { Context } from '../context.ts';

const ADVISORY_LOCKS = refused(
  'cannot PREPARE a transaction that holds advisory locks in a coordinated database',
  'Lock a row instead, or take the advisory lock for the session.',
);
/** PostgreSQL's own error for this case. The hint of ADVISORY_LOCKS would suggest a lock that the client has. */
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
 * Returns the reason, if any, why a client cannot prepare this transaction, or cannot commit it while client-prepared
 * transactions exist.
 * - The cluster's advisory locks end with their session, which a prepared transaction may outlive.
 * - Renames are unsafe: a node that lacks a prepared transaction replays it after its commit, using the old names.
 */
export function clientPrepareRefusal({ transaction, advisory, commits }: Context): PgError | undefined {
  if (transaction.clientPrepared === undefined)
    return transaction.schema.renames && (commits.twoPhase?.known().length ?? 0) > 0 ? NAMES_IN_USE : undefined;
  if (transaction.schema.renames) return RENAMES;
  if (!advisory.mayEndWithTransaction) return undefined;
  return transaction.advisory.mixesLocks ? MIXED_LOCKS : ADVISORY_LOCKS;
}
