import pLimit from 'p-limit';
import type { DdlMessages } from '../../catalog/ddl-message.ts';
import { DDL_PREFIX, GID_PREFIX } from '../../postgres/message-prefixes.ts';
import { prepareAndCommit } from '../../postgres/own-commit.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { Commits } from '../../ports/commits.ts';
import { ServerConnection, type ConnectionOptions } from '../../postgres/connection.ts';
import type { ServerObjects } from './server-objects.ts';

export interface CoordinatedWriterOptions {
  readonly server: Omit<ConnectionOptions, 'database' | 'applicationName'>;
  /** Returns the current name of a database, given its key in the decision log. */
  readonly nameOf: (database: string) => string;
  readonly commits: Pick<Commits, 'refusal' | 'allocate' | 'begin'>;
  readonly messages: Pick<DdlMessages, 'encode'>;
  readonly objects: Pick<ServerObjects, 'ownWrite'>;
}

/** Maximum attempts of a transaction that loses conflicts. Retries keep the conflict priority of the first attempt. */
const MAX_ATTEMPTS = 50;
/** Milliseconds after which an idle connection is closed. */
const IDLE_TIMEOUT = 5000;

/**
 * Runs one of the proxy's own statements in a transaction that commits on every node, as a client's transaction does.
 * The statement is replicated as signed text, like a schema statement, but each node runs it under its proxy's role. It
 * must have the same effect on every node.
 */
export class CoordinatedWriter {
  readonly #options: CoordinatedWriterOptions;
  readonly #database: string;
  #connection: Promise<ServerConnection> | undefined;
  readonly #queue = pLimit(1);
  #idle: NodeJS.Timeout | undefined;

  constructor(database: string, options: CoordinatedWriterOptions) {
    this.#database = database;
    this.#options = options;
  }

  /**
   * Runs `sql` after all earlier writes, and resolves when it is committed on this node. Rejects with SQLSTATE 08007 if
   * the outcome is unknown.
   */
  write(sql: string): Promise<void> {
    return this.#queue(() => this.#options.objects.ownWrite(this.#database, () => this.#write(sql)));
  }

  async #write(sql: string): Promise<void> {
    clearTimeout(this.#idle);
    try {
      let firstGid: Gid | undefined;
      for (let tries = 1; ; tries++) {
        const refusal = this.#options.commits.refusal(this.#database);
        if (refusal !== undefined) throw refusal;
        const gid = this.#options.commits.allocate(this.#database, firstGid);
        const error = await this.#attempt(gid, sql);
        if (error === undefined) return;
        if (error.sqlstate !== '40001' || tries === MAX_ATTEMPTS) throw error;
        firstGid ??= gid;
      }
    } finally {
      this.#idle = setTimeout(() => this.close(), IDLE_TIMEOUT);
    }
  }

  async #attempt(gid: Gid, sql: string): Promise<PgError | undefined> {
    const { commits, messages } = this.#options;
    const message = messages.encode(gid, 0, { statement: sql, role: '', sessionRole: '', settings: {}, own: true });
    const connection = await this.#connect();
    const hex = Buffer.from(message).toString('hex');
    const emit = `SELECT pg_catalog.pg_logical_emit_message(true, ${literal(DDL_PREFIX)},
        pg_catalog.decode('${hex}', 'hex'))`;
    const name = `SELECT pg_catalog.pg_logical_emit_message(true, ${literal(GID_PREFIX)}, ${literal(gid)})`;
    try {
      await connection.query(`BEGIN; ${emit}; ${sql}; ${name}`);
    } catch (error) {
      await connection.query('ROLLBACK').catch(() => undefined); // if disconnected, the next attempt reconnects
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
