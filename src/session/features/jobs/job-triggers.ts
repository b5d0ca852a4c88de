import { PgError } from '../../../runtime/errors.ts';
import { literal, plainLiteral } from '../../../runtime/sql-text.ts';
import type { JobStatement } from '../../../sql/jobs/jobs.ts';
import { errorResponse, noticeResponse } from '../../../wire/backend-messages.ts';
import type { Style } from '../../backend/injected.ts';
import { failureOf } from '../../commit/rollback.ts';
import { answered } from '../../context.ts';
import type { BaseContext, Coroutine } from '../../context.ts';

/** The table size, in bytes, up to which a plain CREATE INDEX blocks writers for no more than about a second. */
const SMALL_TABLE = 16 * 1024 * 1024;

const SHOWS_NOTICES = `pg_catalog.current_setting('client_min_messages') OPERATOR(pg_catalog.!~) 'warning|error'`;

const TAGS = new Set(['CREATE INDEX', 'DROP INDEX', 'ALTER TABLE', 'REINDEX']);

/**
 * Checks whether a user has an event trigger for a statement that would run as a job. Jobs do not fire such triggers,
 * because the trigger's writes would stay on one node. Returns 'in transaction' if the statement must run without
 * CONCURRENTLY instead, so that the trigger fires. Returns an ErrorResponse if that would block writes for too long.
 */
export function* checkEventTriggers(
  context: BaseContext,
  style: Style,
  { tag, target }: JobStatement,
): Coroutine<'in transaction' | Buffer | undefined> {
  if (!TAGS.has(tag)) return undefined;
  const table = tag === 'CREATE INDEX' ? `pg_catalog.to_regclass(${plainLiteral(target ?? '')})` : 'NULL';
  const query = context.inject(
    style,
    `SELECT multimaster.event_trigger_for(${literal(tag)}), pg_catalog.pg_relation_size(${table}), ${SHOWS_NOTICES}`,
  );
  yield* answered(query);
  if (query.failed !== undefined) return failureOf(context, query.failed);
  const [name, bytes, showsNotices] = query.rows[0];
  if (name === null) return undefined;
  if (Number(bytes) > SMALL_TABLE) return errorResponse(tooLarge(name));
  const isReindex = tag === 'REINDEX';
  const message = isReindex
    ? `event trigger "${name}" does not fire for this REINDEX in a coordinated database`
    : `running ${tag} without CONCURRENTLY, so that event trigger "${name}" can fire`;
  const severity = isReindex ? 'WARNING' : 'NOTICE';
  if (isReindex || showsNotices === 't')
    context.client.push(noticeResponse(new PgError(isReindex ? '01000' : '00000', message, { severity })));
  return isReindex ? undefined : 'in transaction';
}

const tooLarge = (name: string): PgError =>
  new PgError('0A000', `CREATE INDEX CONCURRENTLY cannot fire event trigger "${name}" in a coordinated database`, {
    hint:
      'Omit CONCURRENTLY, or disable the trigger meanwhile. A superuser can skip event triggers with ' +
      'SET session_replication_role = replica.',
  });
