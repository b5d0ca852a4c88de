import { PgError } from '../../runtime/errors.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { ServerConnection } from '../../postgres/connection.ts';
import { LOCK_QUERY_SETTINGS } from '../apply/locks/lock-queries.ts';
import { ControlClient } from '../../postgres/control-client.ts';
import { APPLICATION_NAME } from '../commit/origins.ts';
import type { DatabaseReplicaOptions } from './database-options.ts';

type Options = Pick<DatabaseReplicaOptions, 'server' | 'database' | 'admission' | 'log'>;

/** The proxy's own connections to one database, which are closed together. */
export class DatabaseConnections {
  readonly control: ControlClient;
  /** The connection for urgent queries, such as those about lock waits, which must not queue behind other queries. */
  readonly watch: ControlClient;
  /** The connection for slow queries, such as advancing the history slot over a large amount of WAL. */
  readonly keeper: ControlClient;
  readonly #options: Options;
  readonly #onClosed: (error: Error) => void;
  readonly #connections: ServerConnection[] = [];
  #rollbackServer: Promise<ServerConnection> | undefined;
  readonly #lifecycle = new Lifecycle();

  /** `onClosed` is called when any connection is lost. */
  constructor(options: Options, onClosed: (error: Error) => void) {
    this.#options = options;
    this.#onClosed = onClosed;
    const { server, database } = options;
    const client = (purpose: string, settings = {}) =>
      new ControlClient({ ...server, database, applicationName: `${APPLICATION_NAME} ${purpose}` }, settings);
    this.control = client('control');
    this.watch = client('watch', LOCK_QUERY_SETTINGS);
    this.keeper = client('history keeper');
  }

  async open(): Promise<void> {
    const clients = [this.control, this.watch, this.keeper];
    for (const client of clients) client.on('error', (error) => this.#onClosed(error));
    if (this.connectsOnDemand) this.watch.defer();
    // Connect in parallel. Connecting to a busy server is slow, and during a reconnect the other nodes are waiting for
    // this node.
    await Promise.all(
      clients.filter((client) => client !== this.watch || !this.connectsOnDemand).map((one) => one.connect()),
    );
  }

  /**
   * Whether connections are opened only on demand. This applies to all databases but the first, because there may be
   * dozens of idle databases.
   */
  get connectsOnDemand(): boolean {
    return this.#options.admission === undefined;
  }

  rollbackConnection(): Promise<ServerConnection> {
    this.#rollbackServer ??= this.connect('rollback').catch((error: unknown) => {
      this.#rollbackServer = undefined;
      throw error;
    });
    return this.#rollbackServer;
  }

  async connect(purpose: string): Promise<ServerConnection> {
    const { server, database } = this.#options;
    const connection = await ServerConnection.connect({
      ...server,
      database,
      applicationName: `${APPLICATION_NAME} ${purpose}`,
    });
    if (this.#lifecycle.isStopped()) {
      connection.end();
      throw new PgError('08003', `the connections to database "${database}" were closed`);
    }
    this.track(connection);
    return connection;
  }

  /** Adds a connection, so that `close` closes it, and its loss is reported. */
  track(connection: ServerConnection): void {
    connection.onClose((error) => this.#onClosed(error));
    this.#connections.push(connection);
  }

  close(): void {
    this.#lifecycle.stop();
    for (const connection of this.#connections) connection.end();
    for (const client of [this.control, this.watch, this.keeper]) {
      client.end().catch((error: unknown) => {
        this.#options.log.debug({ err: error }, 'could not close a control connection cleanly');
      });
    }
  }
}
