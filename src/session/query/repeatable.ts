import { locksTables } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import type { Context } from '../context.ts';

/**
 * Matches functions whose effects survive the rollback of a prepared transaction: session-level advisory locks, session
 * settings (which PREPARE TRANSACTION makes permanent), and work done over another connection.
 */
const OUTLIVES_ROLLBACK = /advisory|set_config|dblink/i;

const USES_SEQUENCE = /insert|merge|nextval/i;

/**
 * Whether the session may retry statements at all: after a conflict if retries are enabled, or after a sequence has run
 * into another node's block.
 */
export const mayRepeat = ({ statementRetries, ddl }: Context): boolean =>
  statementRetries > 0 || ddl.sequences?.inBlocks() === true;

const OTHER_CONNECTION = /dblink/i;

/**
 * Whether a statement is retried regardless of the session's retry limit. A statement that locks whole tables would
 * otherwise always lose against steady writes. A statement whose advisory locks could not be foreseen can succeed on a
 * retry, because the locks that it lost are then held on this server too, and it waits for them.
 */
export const isAlwaysRetried = (kind: StatementKind): boolean => kind.type === 'locking' || locksTables(kind);

/** Whether the text of an `isAlwaysRetried` statement permits a retry: it must fit the buffer and not use dblink. */
export const textAllowsRetry = (context: Context, bytes: Buffer, start: number, end: number): boolean =>
  end - start <= context.retryBytes && !OTHER_CONNECTION.test(bytes.toString('latin1', start, end));

/**
 * Whether a single query may be retried after a conflict. Side effects inside functions are not visible in the text.
 * They happen once per attempt, as they would if the client retried.
 */
export function isRepeatable(context: Context, bytes: Buffer, start: number, end: number): boolean {
  if (!mayRepeat(context) || end - start > context.retryBytes) return false;
  if (context.statementRetries === 0 && !USES_SEQUENCE.test(bytes.toString('latin1', start, end))) return false;
  return !OUTLIVES_ROLLBACK.test(bytes.toString('latin1', start, end));
}
