import type { Socket } from 'node:net';
import pg from 'pg';
import { tuneSocket } from '../runtime/sockets.ts';
import type { ConnectionOptions } from './connection.ts';
import { asPgError } from './errors.ts';
import { beginOwnSession, startupOptions } from './own-session.ts';

/**
 * A node-postgres client that several callers may use at once: `ask` runs their queries in turn. Rows are objects, as
 * node-postgres parses them. `connect`, `query` and `ask` reject with a PgError, as ServerConnection does.
 */
export class ControlClient extends pg.Client {
  #last: Promise<unknown> = Promise.resolve();
  #isDeferred = false;
  override connect = withPgErrors(super.connect.bind(this));
  override query = withPgErrors(super.query.bind(this));

  constructor({ host, port, user, password, ssl, database, applicationName, keepalive }: ConnectionOptions) {
    super({
      host,
      port,
      user,
      password,
      ssl,
      database,
      application_name: applicationName,
      connectionTimeoutMillis: 10_000,
      // A catalog query must not wait for a lock that somebody holds for long.
      options: startupOptions({ lock_timeout: '5s' }),
    });
    // If an idle connection breaks, the next query fails. A caller that needs to know sooner adds its own listener.
    this.on('error', () => undefined);
    // When that fails the connection is lost, which the next question is answered with.
    this.once('connect', () => void beginOwnSession(this).catch(() => undefined));
    if (keepalive === undefined) return;
    const { connection } = this as unknown as { connection: { stream: Socket } & NodeJS.EventEmitter };
    connection.once('connect', () => tuneSocket(connection.stream, keepalive));
  }

  /** Connects with the first question. A failure is an `error` of the connection, too. */
  defer(): void {
    this.#isDeferred = true;
  }

  #connectNow(): void {
    this.#isDeferred = false;
    const connected = this.connect();
    this.#last = connected;
    connected.catch((error: unknown) => this.emit('error', error));
  }

  /** Like `query`, after all that was asked before. */
  ask<Row extends pg.QueryResultRow>(query: string | pg.QueryConfig, values?: unknown[]): Promise<pg.QueryResult<Row>> {
    if (this.#isDeferred) this.#connectNow();
    const answer = this.#last.then(() => this.query<Row>(query, values));
    this.#last = answer.catch(() => undefined);
    return answer;
  }
}

/** Converts the rejections of a method of node-postgres, and keeps its overloads. */
function withPgErrors<Method extends (...parameters: never[]) => unknown>(method: Method): Method {
  return ((...parameters) => {
    const result = method(...parameters);
    return result instanceof Promise ? result.catch(rethrow) : result;
  }) as Method;
}

function rethrow(error: unknown): never {
  throw asPgError(error);
}
