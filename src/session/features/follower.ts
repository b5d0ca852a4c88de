// The errors with which a follower imitates a hot standby. sql/standby.ts has those that follow from a statement alone.
import { PgError } from '../../runtime/errors.ts';
import { duringRecovery, SERIALIZABLE_ON_STANDBY, USE_A_MEMBER } from '../../sql/standby.ts';
import type { Style } from '../backend/injected.ts';
import { answered, refused, type BaseContext, type Coroutine } from '../context.ts';

export function refusedDuringRecovery(tag: string): PgError {
  const { reason, hint, sqlstate } = duringRecovery(tag);
  return refused(reason, hint, sqlstate);
}

/** catalog/sql/locks/lock-reports.sql raises the same error. */
export const LOCK_ON_FOLLOWER = refused('cannot take an advisory lock on a follower', USE_A_MEMBER);

const SERIALIZABLE_BY_DEFAULT = new PgError('0A000', SERIALIZABLE_ON_STANDBY.reason, {
  detail: '"default_transaction_isolation" is set to "serializable".',
  hint: `You can use "SET default_transaction_isolation = 'repeatable read'" to change the default.`,
});

/** Called before the first snapshot of a transaction that may be SERIALIZABLE. Returns the error if it is. */
export function* refuseSerializable(
  context: BaseContext,
  style: Style,
  awaitReplies?: () => Coroutine<boolean>,
): Coroutine<PgError | undefined> {
  if (awaitReplies !== undefined && !(yield* awaitReplies())) return undefined;
  if (context.link.status === 'E') return undefined;
  const shown = context.injectFixed(style, 'SHOW transaction_isolation');
  yield* answered(shown);
  if (shown.failed !== undefined) return context.phase.reportAbort() ?? shown.error;
  if (shown.rows[0][0] === 'serializable') return SERIALIZABLE_BY_DEFAULT;
  context.transaction.isSerializable = false;
  return undefined;
}
