import { literal } from '../../runtime/sql-text.ts';
import { FrontendWriter, parameterTypes, parameterValues } from '../../wire/frontend.ts';
import type { FormattedParameter, Text } from '../../wire/frontend.ts';

/**
 * The protocol in which the session sends a statement of its own. In answer to a client's Query it sends a Query.
 * Between extended-protocol messages it must not, because a Query destroys the client's unnamed statement ("Extended
 * Query"). There it uses one reserved name, which it closes before and after, so that neither a DISCARD ALL of the
 * client nor an error that left the name behind matters.
 */
export type Style = 'simple' | 'extended';

const NAME = '_pgmm';
/** Room for the messages around a text, in bytes. */
const FRAMING = 128;

/** Each call has its own writer, so that an exception cannot leave a partial message to another session. */
const writerFor = (text: Text = ''): FrontendWriter => new FrontendWriter(FRAMING + Math.min(text.length, 4096));
const closeReserved = (writer: FrontendWriter): FrontendWriter => writer.closePortal(NAME).closeStatement(NAME);

export const SYNC = writerFor().sync().take();
export const COPY_FAIL = writerFor().copyFail('the transaction was rolled back').take();

export function queryMessage(sql: Text): Buffer {
  return writerFor(sql).query(sql).take();
}

/** A Query in pieces, so that a large text is not copied. */
export function queryParts(sql: Text): readonly Buffer[] {
  return writerFor(sql).query(sql).takeParts();
}

/** A Parse of the client with another text. `types` is what followed the client's text. */
export function parseMessage(name: Buffer, sql: Buffer, types: Buffer): Buffer {
  return writerFor(sql).parse(name, sql, types).take();
}

/** Closes a statement of the client. The name is encoded as it was read. */
export function closeStatement(name: string): Buffer {
  return writerFor(name).closeStatement(Buffer.from(name, 'latin1')).take();
}

function extended(sql: Text, types?: Buffer, values?: Buffer): Buffer {
  const writer = closeReserved(writerFor(sql)).parse(NAME, sql, types).bindPortal(NAME, NAME, values).execute(NAME);
  return closeReserved(writer).sync().take();
}

/** The server answers with exactly one ReadyForQuery in both styles. */
export function statement(style: Style, sql: Text): Buffer {
  return style === 'simple' ? queryMessage(sql) : extended(sql);
}

/** A statement with parameters, in the extended protocol. */
export function statementWith(
  sql: Buffer,
  types: readonly number[],
  parameters: readonly FormattedParameter[],
): Buffer {
  return extended(sql, parameterTypes(types), parameterValues(parameters));
}

/** A statement that the client has prepared and bound, with another text. `types` follows the text in its Parse. */
export function boundStatement(sql: Buffer, types: Buffer, bind: Buffer): Buffer {
  return extended(sql, types, bind.subarray(bind.indexOf(0, bind.indexOf(0, 5) + 1) + 1));
}

/** Requests the columns of a portal, such as a cursor. */
export const describePortal = (name: Buffer): Buffer => writerFor(name).describePortal(name).sync().take();

const encoded = new Map<string, Buffer>();

/** Like `statement`, for the few texts that never change. Each is encoded once. */
export function fixedStatement(style: Style, sql: string): Buffer {
  const key = `${style} ${sql}`;
  const known = encoded.get(key);
  if (known !== undefined) return known;
  const bytes = statement(style, sql);
  encoded.set(key, bytes);
  return bytes;
}

/** Has the server check a text that must not be run. No statement or portal of the client is affected. */
export function parseOnly(sql: Buffer): Buffer {
  return closeReserved(closeReserved(writerFor(sql)).parse(NAME, sql))
    .sync()
    .take();
}

/**
 * Fails wherever it is run, without a snapshot and without any object: PostgreSQL logs it with this name. Puts a
 * transaction into the failed state.
 */
export const FAIL = 'ROLLBACK TO SAVEPOINT "refused by multimaster"';

/** What the first column of the answer says instead of the position: multimaster.unseen_change. */
export const SHARED_OBJECTS = 'shared objects';
/** And nothing else. */
export const TEMPORARY_TABLES = 'temporary tables';
/** What it says where nothing was written so far, but a cursor's query may write at COMMIT. */
export const HOLDABLE_CURSOR = 'holdable cursor';

/** Savepoints end before the query of such a cursor runs, and give the transaction back the mode that it had before them. */
const HOLDS_CURSOR = `EXISTS (SELECT FROM pg_catalog.pg_cursors WHERE is_holdable AND creation_time >= pg_catalog.transaction_timestamp())`;

/** Behind the question for the mode that the transaction has had so far. */
const FROM_NOW_ON_READ_ONLY = `CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NULL THEN pg_catalog.set_config('transaction_read_only', 'on', true) END`;

/**
 * Asks whether the transaction wrote (facts: no transaction id means no), and if so leaves the gid in its WAL, since a prepared
 * transaction may otherwise decode to nothing. Then the commit level, behind what catalog/sql/held.ts says of it, and the
 * isolation level. Where nothing was written nothing may be from here on: COMMIT runs the query of a cursor WITH HOLD that was not
 * fetched to its end. Built-ins only, whatever the search_path. `announced`: see Transaction.sharedRows; `savepoints`: there may be some.
 * `last`: an expression for one more column. `claims`: an expression that is not null where the session has to attend to something first, and is the first column then.
 * `session`: an expression that tells the other nodes what the session is like, and is null (session/features/session-state.ts).
 */
export function probeSql(
  gid: string,
  options: {
    chain: boolean;
    announced: string | undefined;
    savepoints: boolean;
    last: string | undefined;
    claims?: string | undefined;
    session?: string | undefined;
  },
): string {
  const { chain, announced, savepoints, last, claims = 'NULL', session } = options;
  const modes = ['transaction_read_only', 'transaction_deferrable'];
  const settings = ['transaction_isolation', ...(chain ? modes : [])];
  return `SELECT coalesce(${claims}, CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL THEN coalesce(multimaster.unseen_change(${announced ?? 'NULL'}), ${session === undefined ? '' : `${session}, `}pg_catalog.pg_logical_emit_message(true, 'pgmm:gid', ${literal(gid)})::pg_catalog.text) ${savepoints ? `WHEN ${HOLDS_CURSOR} THEN ${literal(HOLDABLE_CURSOR)} ` : ''}END), pg_catalog.concat(multimaster.held_mark(${savepoints}), pg_catalog.current_setting('synchronous_commit')), ${settings
    .map((name) => `pg_catalog.current_setting('${name}')`)
    .join(', ')}, ${FROM_NOW_ON_READ_ONLY}${last === undefined ? '' : `, ${last}`}`;
}
