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
