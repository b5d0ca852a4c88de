import { FrontendWriter, parameterTypes, parameterValues } from '../../wire/frontend.ts';
import type { FormattedParameter, Text } from '../../wire/frontend.ts';

/**
 * The protocol in which the proxy injects a statement, that is, sends SQL of its own on a client's backend.
 *
 * - 'simple' sends a Query. It is used while the client's own message is a Query.
 * - 'extended' is required between extended-protocol messages, where a Query would destroy the unnamed statement.
 *
 * The extended style uses one reserved name for its statement and portal, and closes both before and after each use. It
 * therefore still works after the client's DISCARD ALL, or after an error that left the statement behind.
 */
export type Style = 'simple' | 'extended';

const NAME = '_pgmm';
/** Bytes to reserve for the message headers around a statement's text. */
const FRAMING = 128;

/**
 * Creates a new writer for each use. If sessions shared a writer, an exception could leave half a message in its
 * buffer, and the next session would send that fragment.
 */
const writerFor = (text: Text = ''): FrontendWriter => new FrontendWriter(FRAMING + Math.min(text.length, 4096));
const closeReserved = (writer: FrontendWriter): FrontendWriter => writer.closePortal(NAME).closeStatement(NAME);

export const SYNC = writerFor().sync().take();
export const COPY_FAIL = writerFor().copyFail('the transaction was rolled back').take();

export function queryMessage(sql: Text): Buffer {
  return writerFor(sql).query(sql).take();
}

/** Builds a Query as several buffers, so that a large text is not copied. */
export function queryParts(sql: Text): readonly Buffer[] {
  return writerFor(sql).query(sql).takeParts();
}

/** Rebuilds a client's Parse with a different text. `types` is the parameter type list of the original message. */
export function parseMessage(name: Buffer, sql: Buffer, types: Buffer): Buffer {
  return writerFor(sql).parse(name, sql, types).take();
}

function extended(sql: Text, types?: Buffer, values?: Buffer): Buffer {
  const writer = closeReserved(writerFor(sql)).parse(NAME, sql, types).bindPortal(NAME, NAME, values).execute(NAME);
  return closeReserved(writer).sync().take();
}

/** Builds the messages that run `sql`. The server answers with exactly one ReadyForQuery in both styles. */
export function statement(style: Style, sql: Text): Buffer {
  return style === 'simple' ? queryMessage(sql) : extended(sql);
}

/** Builds the extended-protocol messages that run a statement with parameters. */
export function statementWith(
  sql: Buffer,
  types: readonly number[],
  parameters: readonly FormattedParameter[],
): Buffer {
  return extended(sql, parameterTypes(types), parameterValues(parameters));
}

/**
 * Builds the messages that run `sql` in place of a client's statement, with the parameters of the client's `bind`
 * message. `types` is the parameter type list of the client's Parse.
 */
export function boundStatement(sql: Buffer, types: Buffer, bind: Buffer): Buffer {
  return extended(sql, types, bind.subarray(bind.indexOf(0, bind.indexOf(0, 5) + 1) + 1));
}

/** Builds the messages that replace a client's portal with a new one from the same `bind` message. */
export function bindAgain(portal: string, bind: Buffer): Buffer {
  return Buffer.concat([writerFor(portal).closePortal(Buffer.from(portal, 'latin1')).take(), bind, SYNC]);
}

/** Requests the columns of a portal, such as a cursor. */
export const describePortal = (name: Buffer): Buffer => writerFor(name).describePortal(name).sync().take();

const encoded = new Map<string, Buffer>();

/** Builds the messages that run a constant text, such as COMMIT, and caches them. */
export function fixedStatement(style: Style, sql: string): Buffer {
  const key = `${style} ${sql}`;
  const known = encoded.get(key);
  if (known !== undefined) return known;
  const bytes = statement(style, sql);
  encoded.set(key, bytes);
  return bytes;
}

/** Builds the messages that parse a text without running it. No statement or portal of the client is affected. */
export function parseOnly(sql: Buffer): Buffer {
  return closeReserved(closeReserved(writerFor(sql)).parse(NAME, sql))
    .sync()
    .take();
}

/**
 * A statement that always fails, used to put a transaction into the failed state. It takes no snapshot and needs no
 * database object. The savepoint's name explains the error in PostgreSQL's log.
 */
export const FAIL = 'ROLLBACK TO SAVEPOINT "refused by multimaster"';
