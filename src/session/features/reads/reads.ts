import { PgError } from '../../../runtime/errors.ts';
import type { LogIndex } from '../../../runtime/ids.ts';
import { noticeResponse, parameterStatus } from '../../../wire/backend-messages.ts';
import { answered, settled } from '../../context.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import { literal } from '../../../runtime/sql-text.ts';
import type { Style } from '../../backend/injected.ts';
import { AFTER_SETTING, LEASE_SETTING, LEVEL_SETTING } from './read-state.ts';
import { waitFor } from '../../wait.ts';

type ReadsContext = ContextWith<'modes' | 'reads' | 'stream'>;

/** The parameter that clients at read level `session` receive in a ParameterStatus message after each commit. */
const TOKEN = 'multimaster.token';

const SETTINGS = [LEVEL_SETTING, AFTER_SETTING, LEASE_SETTING];
/**
 * In a transaction block the settings are read with SHOW. SELECT would take a snapshot, which under REPEATABLE READ
 * would last for the whole transaction.
 */
const SHOW = SETTINGS.map((name) => `SHOW ${name}`);
const current = (name: string): string => `pg_catalog.current_setting('${name}', true)`;
const CURRENT = `SELECT ${[...SETTINGS, 'default_transaction_isolation', 'session_replication_role'].map(current).join(', ')}`;
const SHOW_ISOLATION = 'SHOW transaction_isolation';

/**
 * Reads the session's read level and lease settings after login, because ALTER ROLE, ALTER DATABASE or the connection's
 * options may have set them. An invalid value causes a warning.
 */
export function* beginReads(context: ReadsContext): Coroutine {
  const error = yield* querySettings(context, 'simple');
  if (error === undefined) return;
  const { message, sqlstate, detail, hint } = error;
  context.client.push(noticeResponse(new PgError(sqlstate, message, { severity: 'WARNING', detail, hint })));
}

/**
 * Waits, before a statement takes a snapshot, until this node has committed everything that the session's read level
 * requires. Returns the error, if any.
 */
export function* awaitReadLevel(context: ReadsContext, style: Style): Coroutine<PgError | undefined> {
  yield* settled(context);
  const { reads, link } = context;
  if (link.status === 'E') return undefined;
  if (link.status === 'I') reads.forgetSnapshot();
  if (reads.unsettled) {
    const error = yield* querySettings(context, style);
    if (error !== undefined) return error;
  }
  const { needs } = reads;
  if (needs === undefined || (link.status === 'T' && (yield* hasLastingSnapshot(context, style)))) return undefined;
  const { received } = context.stream;
  const wait = context.commits.reads.wait(needs, context.wake);
  const cancel = (): void => wait.cancel();
  yield* waitFor(context, 'read barrier', { isOver: () => wait.result !== undefined, cancel, onClose: cancel });
  if (wait.result === undefined) wait.cancel();
  else if (wait.result !== 'ready') return wait.result;
  else reads.satisfied(received);
  return undefined;
}

/** The isolation level is read only after the block's first read, because that request can still change it. */
function* hasLastingSnapshot(context: ReadsContext, style: Style): Coroutine<boolean> {
  const { reads } = context;
  if (reads.snapshot === 'none') reads.willTakeSnapshot();
  else if (reads.snapshot === 'taken') {
    const shown = context.injectFixed(style, SHOW_ISOLATION);
    yield* answered(shown);
    reads.isolationShown(shown.rows.at(0)?.[0]);
  }
  return reads.snapshot === 'of transaction';
}

/** At read level `session`, sends the client a token with which reads on other nodes can wait for this commit. */
export function reportToken(context: ReadsContext, index: LogIndex): void {
  if (context.reads.level !== 'session') return;
  context.client.push(parameterStatus(TOKEN, context.commits.reads.token(index)));
}

/**
 * Queries read_level, read_after and write_lease, and returns an error if one is invalid. Outside a transaction block,
 * this function then restores the last valid values, and also records the other settings of CURRENT. Inside a block, the
 * rollback after the error restores them.
 */
export function* querySettings(context: ReadsContext, style: Style): Coroutine<PgError | undefined> {
  yield* settled(context);
  const { reads, link } = context;
  const inBlock = link.status === 'T';
  const steps = (inBlock ? SHOW : [CURRENT]).map((sql) => context.injectFixed(style, sql));
  yield* answered(...steps);
  const failed = steps.find((step) => step.failed !== undefined)?.error;
  if (failed !== undefined) return failed;
  // SELECT returns one row of five columns, and the three SHOW statements return one value each.
  const [level, after, lease, isolation, replicationRole] = steps.flatMap(({ rows }) => rows[0]);
  const error = reads.applySettings([level ?? '', after ?? '', lease ?? ''], inBlock, context.commits.reads);
  if (inBlock) return error;
  context.modes.defaultShown(isolation);
  context.backend.maySkipChecks ||= replicationRole === 'replica';
  const [validLevel, validAfter, validLease] = reads.texts;
  // Settings that are unset also get a value, because SHOW fails for an undefined custom setting.
  if (level !== validLevel || level === '')
    set(context, style, LEVEL_SETTING, validLevel || context.commits.reads.level);
  if (after !== validAfter) set(context, style, AFTER_SETTING, validAfter);
  if (lease !== validLease || lease === '')
    set(context, style, LEASE_SETTING, validLease || (context.commits.lease.isDefault ? 'on' : 'off'));
  yield* settled(context);
  return error;
}

/** Uses SET, because the client's role may lack the privilege to call set_config(). */
function set(context: ReadsContext, style: Style, name: string, value: string): void {
  context.inject(style, `SET ${name} = ${literal(value)}`);
}
