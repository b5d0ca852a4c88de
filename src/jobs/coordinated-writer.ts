import type { DdlMessages } from '../catalog/ddl-message.ts';
import { DDL_PREFIX, GID_PREFIX } from '../postgres/message-prefixes.ts';
import { prepareAndCommit } from '../postgres/own-commit.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Gid } from '../runtime/ids.ts';
import { literal } from '../runtime/sql-text.ts';
import type { Commits } from '../ports/commits.ts';
import { ServerConnection, type ConnectionOptions } from '../postgres/connection.ts';
import type { ServerObjects } from './server-objects.ts';

export interface CoordinatedWriterOptions {
  readonly server: Omit<ConnectionOptions, 'database' | 'applicationName'>;
  /** The name that a database has now, by what the log calls it. */
  readonly nameOf: (database: string) => string;
  readonly commits: Pick<Commits, 'refusal' | 'allocate' | 'begin'>;
  readonly messages: DdlMessages;
  readonly objects: Pick<ServerObjects, 'ownWrite'>;
}

/** Attempts of a transaction that loses conflicts; each keeps the priority of the first. */
const TRIES = 50;
/** Milliseconds for which a connection is kept when there is nothing to write. */
const IDLE = 5000;

/**
 * Runs a statement of the proxy's own in a transaction that is committed on every node like a client's. It travels like
 * a schema statement, signed, but is run as whom the proxy is on each node. It must do the same wherever it runs.
 */
export class CoordinatedWriter {
  readonly #options: CoordinatedWriterOptions;
  readonly #database: string;
  #connection: Promise<ServerConnection> | undefined;
  #last: Promise<unknown> = Promise.resolve();
  #idle: NodeJS.Timeout | undefined;

  constructor(database: string, options: CoordinatedWriterOptions) {
    this.#database = database;
    this.#options = options;
  }

  /** One after the other. Resolves when it is committed here; 08007 where that is not known. */
  write(sql: string): Promise<void> {
    const written = this.#last.then(() => this.#options.objects.ownWrite(this.#database, () => this.#write(sql)));
    this.#last = written.catch(() => undefined);
    return written;
  }

  async #write(sql: string): Promise<void> {
    clearTimeout(this.#idle);
    try {
      let senior: Gid | undefined;
      for (let tries = 1; ; tries++) {
        const refusal = this.#options.commits.refusal();
        if (refusal !== undefined) throw refusal;
        const gid = this.#options.commits.allocate(this.#database, senior);
        const error = await this.#attempt(gid, sql);
        if (error === undefined) return;
        if (error.sqlstate !== '40001' || tries === TRIES) throw error;
        senior ??= gid;
      }
    } finally {
      this.#idle = setTimeout(() => this.close(), IDLE);
    }
  }

  async #attempt(gid: Gid, sql: string): Promise<PgError | undefined> {
    const { commits, messages } = this.#options;
    const message = messages.encode(gid, 0, { statement: sql, role: '', sessionRole: '', settings: {}, own: true });
    const connection = await this.#connect();
    const emit = `SELECT pg_catalog.pg_logical_emit_message(true, ${literal(DDL_PREFIX)}, pg_catalog.decode('${Buffer.from(message).toString('hex')}', 'hex'))`;
    const name = `SELECT pg_catalog.pg_logical_emit_message(true, ${literal(GID_PREFIX)}, ${literal(gid)})`;
    try {
      await connection.query(`BEGIN; ${emit}; ${sql}; ${name}`);
    } catch (error) {
      await connection.query('ROLLBACK').catch(() => undefined); // a lost connection is known by the next attempt
      return error as PgError;
    }
    return await prepareAndCommit(connection, commits, gid, this.#database);
  }

  async #connect(): Promise<ServerConnection> {
    const known = await this.#connection?.catch(() => undefined);
    if (known !== undefined && known.closed === undefined) return known;
    this.#connection = ServerConnection.connect({
      ...this.#options.server,
      database: this.#options.nameOf(this.#database),
      applicationName: 'pgmm job writer',
      settings: { 'multimaster.proxy': 'on' },
    });
    return await this.#connection;
  }

  close(): void {
    clearTimeout(this.#idle);
    void this.#connection?.then(
      (connection) => connection.end(),
      () => undefined,
    );
    this.#connection = undefined;
  }
}
