/** The changes of an SQL_ASCII database arrive unconverted. Values can be any bytes, but SQL text must be UTF-8. */
import { PgError } from '../../runtime/errors.ts';
import type { Relation } from '../pgoutput/messages.ts';

/**
 * Whether a name in this RELATION message is invalid UTF-8, so that decoding it has inserted replacement characters.
 */
export function hasInvalidName({ schema, name, columns }: Relation, message: Buffer): boolean {
  const names = [schema, name, ...columns.map((column) => column.name)];
  return names.some((one) => one.includes('\ufffd') && !message.includes(one));
}

export function notUtf8(what: string): PgError {
  return new PgError('22021', `${what} is not valid UTF-8`, {
    detail: 'In an SQL_ASCII database, only the values of rows can have other bytes.',
    hint: 'Write names and schema statements in ASCII or UTF-8.',
  });
}
