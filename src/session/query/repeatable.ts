import { isPlainWrite, locksTables } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import { split } from '../../sql/text/split.ts';
import { UNREPEATABLE } from '../../sql/unrepeatable.ts';
import type { Demand } from '../backend/statements.ts';
import type { ContextWith } from '../context.ts';
import { mayTakeHiddenLocks } from './route.ts';

type RetryContext = ContextWith<'retryBytes' | 'statementRetries'>;

/**
 * Matches functions whose effects survive the rollback of a prepared transaction: session-level advisory locks, session
 * settings (which PREPARE TRANSACTION makes permanent), and work done over another connection.
 */
const OUTLIVES_ROLLBACK = /advisory|set_config|dblink/i;

const USES_SEQUENCE = /insert|merge|nextval/i;

/**
 * Whether the session has any reason to retry statements. Either retries after conflicts are enabled, or sequences are
 * allocated in blocks, so that a statement can fail by using up this node's block. A follower has neither.
 */
export const mayRepeat = ({ statementRetries, ddl, commits }: RetryContext): boolean =>
  (statementRetries > 0 || ddl.sequences !== undefined) && !commits.isFollower;

const OTHER_CONNECTION = /dblink/i;

/**
 * Whether a statement is retried regardless of the session's retry limit. There are two cases:
 * - It locks whole tables. Without retries it would always lose against steady writes.
 * - It takes advisory locks that its text does not show, and fails if another node holds one of them. By the next
 *   attempt the proxy holds that lock on this server too, so the statement waits for it and can succeed.
 */
export const isAlwaysRetried = (kind: StatementKind): boolean => kind.type === 'locking' || locksTables(kind);

/** Whether a statement's text meets the minimum conditions for a retry: it fits the buffer and does not use dblink. */
export const textAllowsRetry = (context: RetryContext, bytes: Buffer, start: number, end: number): boolean =>
  end - start <= context.retryBytes && !OTHER_CONNECTION.test(bytes.toString('latin1', start, end));

/**
 * Whether a single query may be retried after a conflict. Only its text is checked for side effects that survive a
 * rollback. If a called function has such effects, they happen once per attempt, as they would if the client retried.
 */
export function isRepeatable(context: RetryContext, bytes: Buffer, start: number, end: number): boolean {
  if (!mayRepeat(context) || end - start > context.retryBytes) return false;
  if (context.statementRetries === 0 && !USES_SEQUENCE.test(bytes.toString('latin1', start, end))) return false;
  return !OUTLIVES_ROLLBACK.test(bytes.toString('latin1', start, end));
}

const QUERY_OR_CALL = /^(?:\(|(?:insert|update|delete|merge|select|with|call|do|execute)\b)/i;

/** Whether a statement may be rolled back to a savepoint and run again (session/features/lease/step-back.ts). */
export function canStepBack(
  context: RetryContext & ContextWith<'advisoryIfUsed' | 'isSerializable'>,
  { kind, source }: Demand,
): boolean {
  const { lease, schema } = context.transaction;
  if (source === undefined || !isPlainWrite(kind) || context.statementRetries === 0) return false;
  if (lease.ticket !== undefined || schema.any || context.gate !== undefined) return false;
  if (context.classifier.firesAdvisoryLocks || context.backend.attemptTraces.areDetectable) return false;
  if (mayTakeHiddenLocks(context) && lease.claim?.runsUnbounded === true) return false;
  const { text } = source;
  if (!isRepeatable(context, text, 0, text.length)) return false;
  const sql = text.toString('latin1');
  if (UNREPEATABLE.test(sql)) return false;
  if (lease.analysis?.analyzer?.callsOnlyRepeatable(source, context.link, context.backend.temporary.any) !== true)
    return false;
  return [...split(text, 0, text.length)].every(({ start }) => QUERY_OR_CALL.test(sql.slice(start)));
}
