import { Socket } from 'node:net';
import type pg from 'pg';
import type { OwnPasswords } from '../config/own-passwords.ts';
import { connectionOf } from './client-internals.ts';

const PASSWORD_REQUESTS = new Set<string | symbol>([
  'authenticationCleartextPassword',
  'authenticationMD5Password',
  'authenticationSASL',
]);

/** Whether an error during authentication refuses the password. The SQLSTATE is 28P01, or 28000 with LDAP or PAM. */
const isRefusal = (error: unknown): boolean => (error as pg.DatabaseError).code?.startsWith('28') === true;

/**
 * Makes a client that is not connected yet try each of `passwords`. PostgreSQL closes the socket after a wrong
 * password, and a node-postgres client can connect only once. So the refusal is hidden from the client, and its
 * connection gets a new socket. The client sees only the last attempt's error, and its timeout covers all attempts.
 */
export function retryPasswords(client: pg.Client, passwords: OwnPasswords): void {
  const connection = connectionOf(client);
  const emit = connection.emit.bind(connection);
  const candidates = passwords.candidates();
  let password: string | undefined;
  let isRequested = false;
  /** The hidden error, until the refused socket has closed. */
  let refusal: unknown;

  const reconnect = (): void => {
    refusal = undefined;
    isRequested = false;
    connection.stream = new Socket();
    if (client.host.startsWith('/')) connection.connect(`${client.host}/.s.PGSQL.${client.port}`);
    else connection.connect(client.port, client.host);
  };

  connection.emit = (event, ...values) => {
    if (refusal !== undefined) {
      if (event !== 'end') return true;
      if (!connection._ending) {
        reconnect();
        return true;
      }
      emit('errorMessage', refusal);
    } else if (PASSWORD_REQUESTS.has(event)) {
      isRequested = true;
      password ??= candidates.next().value;
      if (password !== undefined) client.password = password;
    } else if (event === 'authenticationOk') {
      if (isRequested && password !== undefined) passwords.accept(password);
      connection.emit = emit;
    } else if (event === 'errorMessage' && isRequested && isRefusal(values[0])) {
      password = candidates.next().value;
      if (password !== undefined) {
        [refusal] = values;
        connection.stream.destroy();
        return true;
      }
    }
    return emit(event, ...values);
  };
}
