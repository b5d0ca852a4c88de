import { locksTables } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import type { Context } from '../context.ts';

/**
 * Names of functions whose effects outlive the rollback of a prepared transaction: advisory locks of the session,
 * settings of the session (PREPARE TRANSACTION makes them final), and what is done over another connection.
 */
const OUTLIVES_ROLLBACK = /advisory|set_config|dblink/i;

const USES_SEQUENCE = /insert|merge|nextval/i;

/** After a conflict, if the session wants that; or where a sequence has run into another node's values. */
export const mayRepeat = ({ statementRetries, ddl }: Context): boolean =>
  statementRetries > 0 || ddl.sequences?.inBlocks() === true;

const OTHER_CONNECTION = /dblink/i;

/**
 * Statements that are run again however few retries the session wants: one that locks whole tables would lose to steady
 * writes for ever, and one that takes advisory locks which nobody could foresee finds those taken that it lost.
 */
export const isPersistent = (kind: StatementKind): boolean => kind.type === 'locking' || locksTables(kind);

/** Whether such a statement can be. */
export const isPersistentText = (context: Context, bytes: Buffer, start: number, end: number): boolean =>
  end - start <= context.retryBytes && !OTHER_CONNECTION.test(bytes.toString('latin1', start, end));

/**
 * Whether a text, which is a single query, may be run again after a conflict. What a function hides can't be seen here:
 * it happens once in each attempt, as it would if the client tried again.
 */
export function isRepeatable(context: Context, bytes: Buffer, start: number, end: number): boolean {
  if (!mayRepeat(context) || end - start > context.retryBytes) return false;
  if (context.statementRetries === 0 && !USES_SEQUENCE.test(bytes.toString('latin1', start, end))) return false;
  return !OUTLIVES_ROLLBACK.test(bytes.toString('latin1', start, end));
}
