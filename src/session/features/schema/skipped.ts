import { rollBack } from '../../commit/rollback.ts';
import type { Context, Coroutine } from '../../context.ts';

/**
 * Ends an implicit transaction of `statements` statements if PostgreSQL has skipped them all, because of IF EXISTS or
 * IF NOT EXISTS. Returns false if the transaction needs a commit instead.
 *
 * The other nodes would not replay these statements. The transaction is rolled back, because its WAL has their
 * announcements, which a COMMIT on this node alone would show as a write that bypassed the proxy.
 */
export function* endIfSkipped(context: Context, statements: number): Coroutine<boolean> {
  const { transaction, classifier, phase } = context;
  if (transaction.schema.skipped !== statements || phase.isAborted()) return false;
  // A user's event trigger fires even for a skipped statement, and a rollback would undo its SET.
  if (classifier.hasEventTriggers || classifier.changingSince !== undefined) return false;
  yield* rollBack(context, 'simple');
  // The transaction may have lost a conflict meanwhile, which no longer matters.
  if (phase.isAborted()) phase.abortEnded();
  context.hooks.count('read_only');
  return true;
}
