import { isUtf8 } from 'node:buffer';
import { PgError } from '../../runtime/errors.ts';
import { readBoolean } from '../../sql/transactions.ts';
import { cstringEnd } from '../../wire/backend-messages.ts';
import { takeSetting } from '../../wire/startup-packet.ts';

/** The way in which the proxy handles a StartupMessage. */
export type StartupPlan =
  | { readonly type: 'refused'; readonly error: PgError }
  /**
   * The message is forwarded unchanged. The client is either a replication client, or is refused with the error
   * `instead` after it has authenticated.
   */
  | { readonly type: 'relay'; readonly who: Login; readonly instead: PgError | undefined }
  | {
      readonly type: 'session';
      readonly who: Login;
      /** The key that identifies the database in the decision log. */
      readonly database: string;
      /** The startup parameters to send to the server. */
      readonly parameters: ReadonlyMap<string, string>;
      /** The client's default_transaction_read_only, or undefined if the StartupMessage does not set it. */
      readonly readOnly: boolean | undefined;
    };

/** The role and database that a client requests, spelled as in PostgreSQL's catalogs. */
export interface Login {
  readonly user: string;
  readonly database: string;
  /** Whether this is a physical replication connection, which has no database. */
  readonly physical: boolean;
}

const READ_ONLY = 'default_transaction_read_only';
/** The setting by which the guard recognizes the proxy's sessions; see catalog/sql/security/write-guard.sql. */
const PROXY = 'multimaster.proxy';

/**
 * Decides how to handle a StartupMessage, and rewrites its parameters for the server.
 *
 * Backends run with default_transaction_read_only on, so that a statement forwarded as a read cannot write through a
 * function or view. The client's own value is therefore removed from the message, and returned as `readOnly`. A
 * separate parameter overrides a value in `options`, as in PostgreSQL's process_startup_options.
 *
 * `coordinated` identifies the database in the decision log. Undefined if the cluster does not replicate it.
 */
export function planStartup(parameters: ReadonlyMap<string, string>, coordinated: string | undefined): StartupPlan {
  const user = parameters.get('user');
  if (user === undefined || user === '') {
    return { type: 'refused', error: fatal('28000', 'no PostgreSQL user name specified in startup packet') };
  }
  const replication = parameters.get('replication') ?? 'false';
  const walsender = replication === 'database' ? true : readBoolean(replication);
  if (walsender === undefined) return { type: 'refused', error: invalidReplication(replication) };
  const database = databaseOf(parameters);
  const who = { user: nameOf(user), database, physical: walsender && replication !== 'database' };
  if (walsender) return { type: 'relay', who, instead: undefined };
  if (coordinated === undefined) return { type: 'relay', who, instead: notCoordinated(database) };
  const inOptions = takeSetting(parameters.get('options') ?? '', READ_ONLY);
  const value = parameters.get(READ_ONLY) ?? inOptions.values.at(-1);
  const forServer = new Map(parameters);
  forServer.delete(READ_ONLY);
  for (const name of parameters.keys()) if (name.toLowerCase() === PROXY) forServer.delete(name);
  forServer.set('options', [inOptions.rest, `-c ${READ_ONLY}=on -c ${PROXY}=on`].join(' ').trim());
  return {
    type: 'session',
    who,
    database: coordinated,
    parameters: forServer,
    readOnly: value === undefined ? undefined : (readBoolean(value) ?? false),
  };
}

/** Returns the name of the database that a client requests, which defaults to the user name. */
export function databaseOf(parameters: ReadonlyMap<string, string>): string {
  const given = parameters.get('database') ?? '';
  return nameOf(given === '' ? (parameters.get('user') ?? '') : given);
}

/** PostgreSQL's NAMEDATALEN, minus the terminating zero. */
const NAME_BYTES = 63;

/**
 * Converts a name from the startup packet, whose bytes were read as latin1, to its form in the catalogs. Like
 * PostgreSQL, this truncates a name that is too long.
 */
function nameOf(latin1: string): string {
  const bytes = Buffer.from(latin1, 'latin1');
  if (!isUtf8(bytes)) return latin1.slice(0, NAME_BYTES);
  let end = Math.min(bytes.length, NAME_BYTES);
  while (end < bytes.length && (bytes[end] & 0xc0) === 0x80) end--;
  return bytes.toString('utf8', 0, end);
}

const notCoordinated = (database: string): PgError =>
  fatal('0A000', `database "${database}" is not coordinated by this cluster`, {
    hint:
      'It was not created through a proxy. Run "pgmm import DATABASE" on the node that has it, ' +
      'or connect to PostgreSQL.',
  });

const invalidReplication = (value: string): PgError =>
  fatal('22023', `invalid value for parameter "replication": "${value}"`, {
    hint: 'Valid values are: "false", 0, "true", 1, "database".',
  });

/** Creates an error with severity FATAL, which PostgreSQL uses when it refuses or terminates a connection. */
export function fatal(sqlstate: string, message: string, more: { hint?: string; detail?: string } = {}): PgError {
  return new PgError(sqlstate, message, { severity: 'FATAL', ...more });
}

const AUTHENTICATION_SASL = 10;
const CHANNEL_BINDING = 'SCRAM-SHA-256-PLUS';

/**
 * Removes the channel binding mechanism from an AuthenticationSASL message. Channel binding cannot work unless the
 * client's TLS connection to the proxy uses PostgreSQL's certificate. Returns the same buffer if there is nothing to
 * remove.
 */
export function withoutChannelBinding(message: Buffer): Buffer {
  if (message.length < 10 || message.readInt32BE(5) !== AUTHENTICATION_SASL) return message;
  const mechanisms: string[] = [];
  for (let at = 9; at < message.length && message[at] !== 0;) {
    const end = cstringEnd(message, at, message.length);
    if (end === undefined) break;
    mechanisms.push(message.toString('latin1', at, end));
    at = end + 1;
  }
  if (!mechanisms.includes(CHANNEL_BINDING)) return message;
  const kept = mechanisms.filter((mechanism) => mechanism !== CHANNEL_BINDING);
  const body = Buffer.from(`${kept.map((mechanism) => `${mechanism}\0`).join('')}\0`, 'latin1');
  const result = Buffer.concat([message.subarray(0, 9), body]);
  result.writeUInt32BE(result.length - 1, 1);
  return result;
}
