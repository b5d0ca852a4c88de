import type pg from 'pg';
import pLimit from 'p-limit';
import { tuneSocket } from '../runtime/sockets.ts';
import { connectionOf } from './client-internals.ts';
import type { ConnectionOptions } from './connection.ts';
import { LosslessClient } from './encoding/lossless-client.ts';
import { asPgError } from './errors.ts';
import { beginOwnSession, startupOptions, type OwnSettings } from './own-session.ts';

/**
 * A node-postgres client that several callers can share; their queries run one at a time. Rows are objects, as parsed
 * by node-postgres. `connect`, `query` and `ask` reject with a PgError, as ServerConnection does.
 */
export class ControlClient extends LosslessClient {
  #connected: Promise<unknown> | undefined;
  #isDeferred = false;
  override connect = withPgErrors(super.connect.bind(this));
  override query = withPgErrors(serialized(super.query.bind(this)));

  constructor(
    { host, port, user, password, passwords, ssl, database, applicationName, keepalive }: ConnectionOptions,
    settings: OwnSettings = {},
  ) {
    super({
      host,
      port,
      user,
      password,
      passwords,
      ssl,
      database,
      application_name: applicationName,
      connectionTimeoutMillis: 10_000,
      // A catalog query must not wait indefinitely for a lock that another session holds.
      options: startupOptions({ lock_timeout: '5s', ...settings }),
    });
    // If an idle connection breaks, the next query fails. A caller that needs to know sooner adds its own listener.
    this.on('error', () => undefined);
    const connection = connectionOf(this);
    // Close the connection if `beginOwnSession` fails, because the proxy depends on the settings that it applies.
    const fail = (error: unknown): void => void connection.stream.destroy(asPgError(error));
    this.once('connect', () => void beginOwnSession(this).catch(fail));
    if (keepalive !== undefined) connection.on('connect', () => tuneSocket(connection.stream, keepalive));
  }

  /**
   * Postpones connecting until the first call of `ask`. A failure to connect is then also emitted as an `error` event.
   */
  defer(): void {
    this.#isDeferred = true;
  }

  #connectNow(): void {
    this.#isDeferred = false;
    this.#connected = this.connect();
    this.#connected.catch((error: unknown) => this.emit('error', error));
  }

  /** Like `query`, but it opens a deferred connection first. */
  ask<Row extends pg.QueryResultRow>(query: string | pg.QueryConfig, values?: unknown[]): Promise<pg.QueryResult<Row>> {
    if (this.#isDeferred) this.#connectNow();
    return Promise.resolve(this.#connected).then(() => this.query<Row>(query, values));
  }
}

/**
 * Wraps a method so that each call waits for the earlier calls. The built-in query queue of node-postgres is
 * deprecated, and prints a warning when used.
 */
function serialized<Method extends (...parameters: never[]) => unknown>(method: Method): Method {
  const queue = pLimit(1);
  return ((...parameters) => queue(method, ...parameters)) as Method;
}

/** Wraps a node-postgres method so that it rejects with a PgError. The wrapper's type keeps the method's overloads. */
function withPgErrors<Method extends (...parameters: never[]) => unknown>(method: Method): Method {
  return ((...parameters) => {
    const result = method(...parameters);
    return result instanceof Promise ? result.catch(rethrow) : result;
  }) as Method;
}

function rethrow(error: unknown): never {
  throw asPgError(error);
}
