import { isAscii } from 'node:buffer';
import { analyzeText } from '../../analyze-text.ts';
import { answered, refused } from '../../context.ts';
import type { Coroutine } from '../../context.ts';
import { ORDINAL_STEP } from '../../../catalog/ddl-message.ts';
import { beginEffects } from '../../../catalog/effects.ts';
import { ROLE_ROWS } from '../../../catalog/sql/commit/row-counts.ts';
import { PROXY_MARK } from '../../../catalog/sql/constants.ts';
import { STATEMENT_SETTINGS, withoutDefaults } from '../../../catalog/statement-settings.ts';
import { IN_BLOCKS } from '../../../upgrade/readers/sequence-scheme.ts';
import { PgError } from '../../../runtime/errors.ts';
import { literal } from '../../../runtime/sql-text.ts';
import { TextSearch } from '../../../runtime/text-search.ts';
import { withEscapeStrings } from '../../../sql/text/escape-strings.ts';
import { GrammarFailure } from '../../../sql/text/grammar.ts';
import { Words } from '../../../sql/text/words.ts';
import type { StatementFacts } from '../../../sql/schema/statement-facts.ts';
import { sendPositions } from '../sequences/sequences.ts';
import type { Style } from '../../backend/injected.ts';
import type { AnnouncedDdl } from '../../../ports/schema.ts';
import { errorResponse } from '../../../wire/backend-messages.ts';
import { SelectList } from '../../backend/select-list.ts';
import type { ClientText } from '../../backend/statements.ts';
import { failureOf } from '../../commit/rollback.ts';
import { recordNewTable } from './new-objects.ts';
import { awaitSchemaChanges, type SchemaWaitContext } from './schema-waits.ts';
import { recordSentRoles, sendSharedObjects } from './shared-objects.ts';
import {
  concernsTemporary,
  enterForSequence,
  leaveAfterSequence,
  leaveUnannounced,
  temporarySchemaUse,
} from '../temporary/temporary-tables.ts';
import { refuseWrite, type ReadmissionContext } from '../membership/readmission.ts';

type DdlContext = SchemaWaitContext & ReadmissionContext;

/** Wraps an SQL text expression so that it yields hex-encoded UTF-8, which is independent of client_encoding. */
export const inUtf8 = (text: string): string => `pg_catalog.encode(multimaster.to_utf8(${text}), 'hex')`;
export const fromHex = (hex: string): string => Buffer.from(hex, 'hex').toString();

const STATE_SQL = `SELECT ${[
  'current_user::pg_catalog.text',
  'session_user::pg_catalog.text',
  ...STATEMENT_SETTINGS.map((name) => `pg_catalog.current_setting('${name}', true)`),
]
  .map(inUtf8)
  .join(', ')}`;

const ENCODING_CHANGED = refused(
  'client_encoding has changed since the statement was prepared',
  'Prepare it again: the other nodes must read its text as this one did.',
);

/**
 * Returns what other nodes need to replay a schema statement: its text, and the session's roles and settings. On
 * failure, returns an ErrorResponse for the client. `bytes` is the text for the other nodes, in the client's encoding.
 */
export function* describeDdl(
  context: DdlContext,
  style: Style,
  text: ClientText,
  bytes: Buffer = text.bytes,
): Coroutine<AnnouncedDdl | Buffer> {
  const ascii = isAscii(text.bytes);
  const known = ascii || text.encoding === 'UTF8';
  // Refuse non-ASCII text if client_encoding has changed since the text arrived. The client may have sent the change
  // and the statement in one pipeline, so the proxy cannot know in which encoding the server has read the text.
  const changed = !ascii && text.encoding !== context.link.encoding;
  const refusal = refuseWrite(context) ?? (changed ? ENCODING_CHANGED : undefined);
  if (refusal !== undefined) {
    context.hooks.count('refused');
    return errorResponse(refusal);
  }
  const state = known
    ? context.injectFixed(style, STATE_SQL)
    : context.inject(style, `${STATE_SQL}, ${inUtf8(asServerReads({ ...text, bytes }))}`);
  yield* answered(state);
  if (state.failed !== undefined) return failureOf(context, state.failed);
  const [role, sessionRole, ...values] = state.rows[0].map((value) => (value === null ? null : fromHex(value)));
  const settings: Record<string, string> = {};
  STATEMENT_SETTINGS.forEach((name, i) => {
    const value = values[i];
    if (value !== null) settings[name] = value;
  });
  let statement = withEscapeStrings(known ? bytes.toString() : (values[STATEMENT_SETTINGS.length] ?? ''), settings);
  const parts = yield* analyzeText(context, 'sessionValues', statement, STATEMENT_SETTINGS);
  if (parts instanceof PgError) return errorResponse(parts);
  for (const { start, end, expression } of parts.reverse()) {
    const query = context.inject(style, `SELECT ${inUtf8(expression)}`);
    yield* answered(query);
    if (query.failed !== undefined) return failureOf(context, query.failed);
    statement = statement.slice(0, start) + fromHex(query.rows[0][0] ?? '') + statement.slice(end);
  }
  const custom = mayEvaluate(text.bytes) ? yield* readCustomSettings(context, style, statement) : undefined;
  if (Buffer.isBuffer(custom)) return custom;
  return {
    statement,
    custom,
    role: role ?? '',
    sessionRole: sessionRole ?? '',
    settings: { ...withoutDefaults(settings), ...IN_BLOCKS },
  };
}

const EVALUATING = TextSearch.of(/\b(?:add|type|validate|attach|expression)\b/i);

/** Whether a statement may evaluate an expression for the stored rows. */
function mayEvaluate(text: Buffer): boolean {
  const words = new Words(text, 0, text.length);
  const alters = words.next() && words.is('alter') && words.next() && (words.is('table') || words.is('domain'));
  return alters && EVALUATING.finds(text);
}

/** Returns the custom settings that a replay of the statement needs, or an ErrorResponse. */
function* readCustomSettings(
  context: DdlContext,
  style: Style,
  statement: string,
): Coroutine<AnnouncedDdl['custom'] | Buffer> {
  const depends = context.classifier.dependsOnSession;
  const known = literal(`{${typeof depends === 'object' ? depends.names.join(',') : ''}}`);
  const text = `multimaster.from_utf8(pg_catalog.decode('${Buffer.from(statement).toString('hex')}', 'hex'))`;
  const values = `multimaster.custom_settings(${text}, ${known})::pg_catalog.text`;
  const query = context.inject(style, `SELECT ${inUtf8(values)}`);
  yield* answered(query);
  if (query.failed !== undefined) return failureOf(context, query.failed);
  const [[json]] = query.rows;
  return json === null ? undefined : (JSON.parse(fromHex(json)) as AnnouncedDdl['custom']);
}

/** An error in one of the proxy's own steps around a schema statement. */
interface DdlFailure {
  readonly error: Buffer;
  /** True if the statement has completed. The client must then get the error in place of CommandComplete. */
  readonly hasRun: boolean;
}

/**
 * Announces, runs and ends a schema statement in the open transaction. `run` sends the statement, waits for the reply,
 * and returns whether it succeeded. The caller reports the statement's own error.
 */
export function* runDdl(
  context: DdlContext,
  style: Style,
  text: ClientText,
  run: () => Coroutine<boolean>,
): Coroutine<DdlFailure | undefined> {
  const refusal = yield* announceDdl(context, style, text);
  if (refusal !== undefined) return { error: refusal, hasRun: false };
  if (!(yield* run())) return undefined;
  const error = yield* endDdl(context, style);
  return error && { error, hasRun: true };
}

/**
 * Announces a schema statement to the other nodes before it runs: writes its text, roles and settings to the WAL, where
 * they are decoded in order with the row changes. Also sets multimaster.ddl, which shows the event triggers that this
 * has been done. Returns the error, if any.
 */
function* announceDdl(context: DdlContext, style: Style, text: ClientText): Coroutine<Buffer | undefined> {
  try {
    return yield* announce(context, style, text);
  } catch (error) {
    if (!(error instanceof GrammarFailure)) throw error;
    context.hooks.count('refused');
    return errorResponse(TOO_DEEP);
  }
}

/**
 * The error for a statement that is nested too deeply for the proxy's parser. With default settings, PostgreSQL raises
 * the same error at about the same depth.
 */
const TOO_DEEP = new PgError('54001', 'stack depth limit exceeded', {
  detail: 'The schema statement is nested too deeply for the proxy to send it to the other nodes.',
  hint: 'Divide it into several, such as views that use one another.',
});

const CALLS_TEMPORARY = refused(
  'a statement about permanent objects cannot call a temporary function in a coordinated database',
  'Create the function in an ordinary schema, and drop it afterwards.',
);

const WITHOUT_EVENT_TRIGGERS = refused(
  'a schema statement cannot be replicated while "event_triggers" is off',
  'Use ALTER EVENT TRIGGER ... DISABLE for the event triggers that must not fire.',
);

function* announce(context: DdlContext, style: Style, text: ClientText): Coroutine<Buffer | undefined> {
  context.transaction.schema.running = undefined;
  const isChanged = yield* concernsTemporary(context, style, text);
  if (isChanged instanceof PgError) return errorResponse(isChanged);
  context.backend.temporary.beginSchemaStatement({ isChanged });
  if (context.backend.temporary.isChanged) return yield* enterForSequence(context, style, text);
  const { standardStrings } = context.link;
  const reading = { encoding: text.encoding, standardStrings };
  const redacted = yield* analyzeText(context, 'withoutPassword', text.bytes, reading);
  if (redacted instanceof PgError) return errorResponse(redacted);
  const ddl = yield* describeDdl(context, style, text, redacted && Buffer.from(redacted.bytes));
  if (Buffer.isBuffer(ddl)) return ddl;
  const facts = yield* analyzeText(context, 'statementFacts', ddl.statement);
  if (facts instanceof PgError) return errorResponse(facts);
  const use = temporarySchemaUse(ddl, facts);
  if (use === 'creates') return yield* leaveUnannounced(context, style);
  if (use === 'calls') return errorResponse(CALLS_TEMPORARY);
  const waitError = yield* awaitSchemaChanges(context, style, ddl);
  if (waitError !== undefined) return failureOf(context, errorResponse(waitError));
  const unsent = yield* sendPositions(context, style, facts.boundsPositions);
  if (unsent !== undefined) return failureOf(context, unsent);
  return yield* emitStatement(context, style, ddl, facts, redacted?.role);
}

function* emitStatement(
  context: DdlContext,
  style: Style,
  ddl: AnnouncedDdl,
  facts: StatementFacts,
  passwordRole: string | null | undefined,
): Coroutine<Buffer | undefined> {
  const ordinal = ORDINAL_STEP * context.transaction.schema.add(ddl.statement, facts, passwordRole);
  const replayed = { ...ddl, statement: facts.withoutRows ?? ddl.statement };
  const { message, token } = context.ddl.announce(context.ensureGid(), ordinal, replayed);
  // Hexadecimal is independent of client_encoding and standard_conforming_strings.
  const content = Buffer.from(message).toString('hex');
  const announcement = `multimaster.emit_message('pgmm:ddl', pg_catalog.decode('${content}', 'hex'))`;
  const setToken = `pg_catalog.set_config('multimaster.ddl', ${literal(token)}, true)`;
  const names = Buffer.from([ddl.role, ddl.sessionRole, ddl.statement].join(' ')).toString('hex');
  const noteRoles = `multimaster.note_roles(multimaster.from_utf8(pg_catalog.decode('${names}', 'hex')))`;
  const bounds = facts.boundsPreparations.map((call) => `${call}::pg_catalog.text`);
  // Earlier functions and DO blocks may have changed catalogs without the proxy's knowledge. Send or refuse those
  // changes first, because afterwards they could not be distinguished from this statement's.
  const columns = new SelectList({
    enableTriggers: WITH_TRIGGERS,
    eventTriggers: `pg_catalog.current_setting('event_triggers', true)`,
    refuseCatalogWrites: 'multimaster.refuse_catalog_writes()',
    noteRoles,
    readyForBounds: bounds.length === 0 ? undefined : `ARRAY[${bounds.join(', ')}]`,
    sendOwners: 'multimaster.tell_owners()',
    beginEffects: beginEffects(ddl, facts.type, ordinal),
    roleRows: ROLE_ROWS,
    awaitsSharedObjects:
      `CASE WHEN multimaster.changed_shared_objects(${context.transaction.schema.sharedRows ?? 'NULL'}) THEN true ` +
      `ELSE ${announcement} IS NULL OR ${setToken} IS NULL END`,
  });
  const query = context.inject(style, `${PROXY_MARK}SELECT ${columns.sql}`);
  yield* answered(query);
  if (query.failed !== undefined) return failureOf(context, query.failed);
  const announced = columns.read(query.rows[0]);
  if (announced.eventTriggers === 'off' && facts.needsEventTriggers) {
    context.hooks.count('refused');
    return errorResponse(WITHOUT_EVENT_TRIGGERS);
  }
  if (announced.awaitsSharedObjects === 't') {
    const error = yield* sendSharedObjects(context, style);
    if (error !== undefined) return failureOf(context, error);
    const late = context.inject(style, `${PROXY_MARK}SELECT ${announcement}, ${setToken}`);
    yield* answered(late);
    if (late.failed !== undefined) return failureOf(context, late.failed);
  }
  context.transaction.schema.running = { statement: ddl.statement, facts, roleRows: announced.roleRows };
  context.takeConflictPriority();
  return undefined;
}

/** Returns an SQL expression that decodes a client's text on the server, as the proxy does not know every encoding. */
const asServerReads = ({ bytes, encoding }: ClientText): string =>
  `pg_catalog.convert_from(pg_catalog.decode('${bytes.toString('hex')}', 'hex'), ${literal(encoding)})`;

/**
 * Enables triggers for one schema statement if the client has set session_replication_role to replica, because the
 * proxy's event triggers must still see the statement.
 */
const WITH_TRIGGERS =
  `CASE WHEN pg_catalog.current_setting('session_replication_role') = 'replica' ` +
  `THEN multimaster.switch_triggers('origin') END`;
/**
 * The query that follows a schema statement.
 *
 * It also flushes this backend's pending statistics. A normal COMMIT discards the pending counts of a dropped table or
 * index, but COMMIT PREPARED runs in another backend and cannot. The counts would keep the dropped object's statistics
 * entry alive.
 */
const END = new SelectList({
  sharedRows: 'multimaster.shared_rows()',
  flushStatistics: 'pg_catalog.pg_stat_force_next_flush()',
  clearToken: `pg_catalog.set_config('multimaster.ddl', '', true)`,
  endEffects: 'multimaster.end_effects()',
  noEffect: `pg_catalog.current_setting('multimaster.no_effect', true)`,
  emitEnd: `multimaster.emit_message('pgmm:end', '')`,
  restoreTriggers:
    `CASE WHEN pg_catalog.current_setting('multimaster.triggers_off', true) <> '' ` +
    `THEN multimaster.switch_triggers('replica') END`,
  roleRows: ROLE_ROWS,
});

const SETTLE_SQL = `${PROXY_MARK}SELECT multimaster.settle_new_tables()`;

const sendVerifiers = (role: string | null): string =>
  `${PROXY_MARK}SELECT multimaster.send_verifiers(${role === null ? 'NULL' : literal(role)})`;

/**
 * Marks the end of a schema statement in the WAL, so that other nodes know which row changes belong to it. Also clears
 * multimaster.ddl, or the event triggers would assume that the next statement has been sent to those nodes too. The
 * triggers cannot do this themselves, because not every schema statement fires one.
 *
 * Returns the error, if any. The transaction has then failed, so the client must get the error in place of
 * CommandComplete.
 */
function* endDdl(context: DdlContext, style: Style): Coroutine<Buffer | undefined> {
  if (context.link.status !== 'T') return undefined;
  if (context.backend.temporary.isChanged) return yield* leaveAfterSequence(context, style);
  const settled = context.transaction.schema.isLastExplained ? context.injectFixed(style, SETTLE_SQL) : undefined;
  const { passwordRole, running } = context.transaction.schema;
  const verifiers = passwordRole === undefined ? undefined : context.inject(style, sendVerifiers(passwordRole));
  const query = context.injectFixed(style, `${PROXY_MARK}SELECT ${END.sql}`);
  yield* answered(query);
  const ended = END.read(query.rows.at(0));
  context.transaction.schema.sharedObjectsSent(ended.sharedRows ?? undefined);
  let failed = settled?.failed ?? verifiers?.failed ?? query.failed;
  if (running !== undefined) recordNewTable(context, running.statement);
  // A Parse message analyzes the query of CREATE TABLE AS, which can call functions that `noEffect` does not cover.
  const mayHaveCalled = style === 'extended' && running?.facts.type === 'CreateTableAsStmt';
  if (ended.noEffect === 'true' && running?.facts.isConditional === true && !mayHaveCalled)
    context.transaction.schema.wasSkipped();
  const changedRoles = running !== undefined && running.roleRows !== ended.roleRows;
  if (changedRoles)
    failed ??= yield* (running.facts.replaysRoleChanges ? recordSentRoles : sendSharedObjects)(context, style);
  return failed && failureOf(context, failed);
}
