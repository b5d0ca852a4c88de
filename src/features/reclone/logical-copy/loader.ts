import { createCatalog, installCatalog } from '../../../catalog/install.ts';
import type { UserType } from '../../../catalog/user-types.ts';
import { literal, quote } from '../../../runtime/sql-text.ts';
import { ServerConnection } from '../../../postgres/connection.ts';
import { ControlClient } from '../../../postgres/control-client.ts';
import type { OwnSettings } from '../../../postgres/own-session.ts';
import { APPLICATION_NAME } from '../../../replication/commit/origins.ts';
import { LOG_OF_COPY, markPostgres, refuseUntestedServer } from '../../../replication/postgres-identity.ts';
import { LARGE_OBJECT_PAGES } from './contents.ts';
import { BEGIN_RENUMBERING, END_RENUMBERING, reserveOids } from './copied-types.ts';
import { copyIn, type CopyIn } from './copy-stream.ts';
import { createdExtension, initialSearchPath } from './extensions.ts';
import { FrameSplitter, type CopiedTable, type CopyFrame, type CopyHeader, type DatabaseDefinition } from './frames.ts';
import { validateHeader } from './validate-header.ts';
import { copyName } from './names.ts';
import { findRoles } from './found-roles.ts';
import { refuseForeignPrepared } from './swap.ts';
import {
  explainBlockedFunction,
  guardPostData,
  installGuard,
  REMOVE_GUARD,
  SUPERUSERS_ONLY,
  UNBLOCK,
} from './restore-guard.ts';
import { loadParser } from '../../../sql/text/parser.ts';
import { grantStatements, missingRoles } from './roles.ts';
import { inOwnTransactions, statementsOf } from './script.ts';
import type { TargetServer } from './target-server.ts';
import { connectionOf } from '../../../postgres/client-internals.ts';

const PURPOSE = `${APPLICATION_NAME} copy`;
/**
 * The options of CREATE DATABASE that are applied later, so that only superusers can connect while the schema is
 * created. Each function is committed before its privileges are set, and any role could call it in between. The
 * database's owner could lift the connection limit, and any role with CREATEDB could copy a template.
 */
const DEFERRED_OPTIONS = ['OWNER', 'CONNECTION LIMIT', 'IS_TEMPLATE'];

/**
 * Loads a logical copy into staging databases (names.ts), beside the databases that it will replace. The staging
 * databases are unusable until `finish` has succeeded, and the caller must drop them after any failure.
 */
export class CopyLoader {
  readonly #target: TargetServer;
  readonly #splitter = new FrameSplitter();
  #header: CopyHeader | undefined;
  readonly #definitions: DatabaseDefinition[] = [];
  readonly #postData = new Map<string, string>();
  /** The connection that loads rows into the current database. */
  #data: ServerConnection | undefined;
  #loading: { readonly table: CopiedTable; readonly copy: CopyIn } | undefined;
  /** All open connections, so that `abandon` can destroy them. */
  readonly #open = new Set<{ destroy(): void }>();
  #ended = false;
  #abandoned = false;

  constructor(target: TargetServer) {
    this.#target = target;
  }

  /** Loads the next bytes, and resolves when the loader is ready for more. Rejects if the copy cannot be loaded. */
  async push(bytes: Buffer): Promise<void> {
    try {
      for (const frame of this.#splitter.push(bytes)) await this.#loadFrame(frame);
    } catch (error) {
      throw explainBlockedFunction(error);
    }
  }

  async #loadFrame(frame: CopyFrame): Promise<void> {
    switch (frame.type) {
      case 'header':
        return this.#begin(frame.header);
      case 'database':
        return this.#beginDatabase(frame.database);
      case 'sql':
        return this.#run(this.#current.name, inOwnTransactions(statementsOf(frame.sql)));
      case 'table':
        return this.#beginTable(frame.table);
      case 'data':
        return this.#loading?.copy.write(frame.bytes);
      case 'table-end':
        return this.#endTable(frame.rows);
      case 'rest':
        this.#postData.set(frame.database, frame.sql);
        return;
      case 'end':
        this.#ended = true;
    }
  }

  async #begin(header: CopyHeader): Promise<void> {
    const { databases, maintenance } = this.#target;
    await this.#control(maintenance, async (client) => {
      await refuseUntestedServer(client, this.#target);
      const found = await findRoles(client);
      const { rows } = await client.ask<{ name: string }>('SELECT name FROM pg_catalog.pg_available_extensions');
      const extensions = new Set(rows.map(({ name }) => name));
      const objection = validateHeader(header, { major: found.major, databases, extensions });
      if (objection !== undefined) throw new Error(objection);
      await refuseForeignPrepared(client, header.databases);
      for (const statement of missingRoles(header.roles, found)) await client.ask(statement);
    });
    this.#header = header;
  }

  get #current(): DatabaseDefinition {
    const last = this.#definitions.at(-1);
    if (last === undefined) throw new Error('the donor sent data outside a database');
    return last;
  }

  async #beginDatabase(definition: DatabaseDefinition): Promise<void> {
    const { name, options, hasPublic } = definition;
    this.#closeData();
    const settings = [...options.filter(([option]) => !DEFERRED_OPTIONS.includes(option)).flat(), SUPERUSERS_ONLY].join(
      ' ',
    );
    await this.#control(this.#target.maintenance, async (client) => {
      await client.ask(`CREATE DATABASE ${quote(copyName(name))} WITH TEMPLATE template0 ${settings}`);
    });
    await this.#control(copyName(name), async (client) => {
      if (!hasPublic) await client.ask('DROP SCHEMA public');
      const types = this.#typesToRenumber(definition);
      if (types.length > 0) await client.ask(reserveOids(types));
      await createCatalog(client);
      if (types.length > 0) await client.ask(BEGIN_RENUMBERING);
      await client.ask(installGuard(this.#target.trustsRoles === true));
    });
    this.#definitions.push(definition);
    this.#data = await this.#connect(name);
  }

  #typesToRenumber({ types }: DatabaseDefinition): readonly UserType[] {
    return this.#target.typeOids === 'local' ? [] : types;
  }

  /**
   * Connects to a staging database. As in a replay, triggers do not fire. Asynchronous commit is safe, because a crash
   * discards the whole copy anyway.
   */
  async #connect(database: string, settings: OwnSettings = {}): Promise<ServerConnection> {
    const { server } = this.#target;
    const connection = await ServerConnection.connect({
      ...server,
      database: copyName(database),
      applicationName: PURPOSE,
      settings: {
        session_replication_role: 'replica',
        synchronous_commit: 'off',
        row_security: 'off',
        // The catalogs' statistics describe an empty database, and would lead to a catalog scan for each object.
        enable_seqscan: 'off',
        ...settings,
      },
    });
    this.#track(connection);
    return connection;
  }

  #track(connection: { destroy(): void }): void {
    if (this.#abandoned) {
      connection.destroy();
      throw new Error('the copy was abandoned');
    }
    this.#open.add(connection);
  }

  /** Runs the queries of a script. It gets its own session, because a dump changes session settings. */
  async #run(database: string, queries: Iterable<string>): Promise<void> {
    await this.#inSession(database, {}, async (connection) => {
      for (const sql of queries) {
        const extension = createdExtension(sql);
        if (extension === undefined) await connection.query(sql);
        else await this.#createExtension(database, sql, await initialSearchPath(connection, extension));
      }
    });
  }

  /**
   * Runs CREATE EXTENSION in its own session, because the script may leave a search_path under which the dump's names
   * would resolve to an ordinary role's objects. The script may also change the database's settings, which must be
   * the donor's alone.
   */
  async #createExtension(database: string, sql: string, searchPath: string): Promise<void> {
    await this.#inSession(database, { search_path: searchPath }, async (connection) => {
      await connection.query(`${sql}\n; ALTER DATABASE ${quote(copyName(database))} RESET ALL`);
    });
  }

  async #inSession(
    database: string,
    settings: OwnSettings,
    work: (connection: ServerConnection) => Promise<void>,
  ): Promise<void> {
    const connection = await this.#connect(database, settings);
    try {
      await work(connection);
    } finally {
      this.#open.delete(connection);
      connection.end();
    }
  }

  async #beginTable(table: CopiedTable): Promise<void> {
    if (this.#data === undefined) throw new Error('the donor sent a table outside a database');
    const { schema, name, kind, columns } = table;
    const qualified = `${quote(schema)}.${quote(name)}`;
    if (isPages(table)) await this.#data.query(`CREATE UNLOGGED TABLE ${qualified} (${PAGE_COLUMNS})`);
    await this.#data.query('BEGIN');
    if (kind === 'materialized view') await this.#data.query(changeKind(qualified, 'm', 'r'));
    await this.#data.query(`${checks('waive', qualified)}; ${markPartition(qualified, false)}`);
    const list = columns.length === 0 ? '' : `(${columns.map(quote).join(', ')})`;
    this.#loading = { table, copy: copyIn(this.#data, `COPY ${qualified} ${list} FROM STDIN`) };
  }

  async #endTable(expected: number): Promise<void> {
    const { table, copy } = this.#loading ?? {};
    if (table === undefined || copy === undefined || this.#data === undefined)
      throw new Error('the donor ended a table that it did not begin');
    this.#loading = undefined;
    const qualified = `${quote(table.schema)}.${quote(table.name)}`;
    const rows = await copy.finish().catch((error: unknown) => {
      throw new Error(`table ${qualified}: ${(error as Error).message}`, { cause: error });
    });
    if (rows !== expected) throw new Error(`received ${rows} of ${expected} rows of ${qualified}`);
    await this.#data.query(`${checks('restore', qualified)}; ${markPartition(qualified, true)}`);
    if (table.kind === 'materialized view') await this.#data.query(changeKind(qualified, 'r', 'm'));
    if (isPages(table)) await this.#data.query(`${PUT_PAGES}; DROP TABLE ${qualified}`);
    await this.#data.query('COMMIT');
  }

  /**
   * Completes the copy after the last `push`: creates indexes, constraints and triggers, and installs the proxy's own
   * SQL objects in each database. Returns the copy's header once everything is on disk. Rejects if the copy is
   * incomplete.
   */
  async finish(): Promise<CopyHeader> {
    this.#closeData();
    const header = this.#header;
    if (
      header === undefined ||
      !this.#ended ||
      !this.#splitter.isEmpty ||
      this.#postData.size !== this.#definitions.length
    )
      throw new Error('the copy ended before it was complete');
    await loadParser();
    try {
      for (const { name, owner } of this.#definitions) {
        const sql = this.#postData.get(name);
        if (sql === undefined) throw new Error('the copy ended before it was complete');
        await this.#run(name, inOwnTransactions(guardPostData(statementsOf(sql), copyName(name), owner)));
      }
    } catch (error) {
      throw explainBlockedFunction(error);
    }
    for (const definition of this.#definitions) await this.#finishDatabase(definition, header);
    return header;
  }

  async #finishDatabase(definition: DatabaseDefinition, { node }: CopyHeader): Promise<void> {
    const { name, owner, acl, comment, options } = definition;
    const { databases, node: self, cluster, stride, typeOids } = this.#target;
    const object = `DATABASE ${quote(copyName(name))}`;
    const wanted = new Map(options);
    if (this.#typesToRenumber(definition).length > 0) await this.#run(name, [END_RENUMBERING]);
    // All objects have their privileges by now. ANALYZE runs functions that may need those of pg_database_owner.
    const setOwner = [`ALTER ${object} OWNER TO ${quote(owner)};`, ...grantStatements(object, owner, acl)].join('\n');
    for (const sql of [setOwner, UNBLOCK, 'ANALYZE', REMOVE_GUARD]) await this.#run(name, [sql]);
    await this.#control(copyName(name), async (client) => {
      await client.ask(`SET synchronous_commit = on`);
      if (comment !== null) await client.ask(`COMMENT ON ${object} IS ${literal(comment)}`);
      // The node chooses the offset of its transaction IDs when it opens the database.
      await installCatalog(client, { nodeId: self, stride, typeOids, hasLocalXids: true });
      await client.ask(`ALTER ${object} CONNECTION LIMIT ${wanted.get('CONNECTION LIMIT') ?? '-1'}
        IS_TEMPLATE ${wanted.get('IS_TEMPLATE') ?? 'false'}`);
      // End with a synchronous commit, which flushes the whole load to disk. In the first database, that transaction
      // stores the donor's identity, which a physical copy would contain too. In other databases it only gets a
      // transaction ID, so that it writes a commit record.
      await client.ask('SET session_replication_role = replica');
      if (name === databases[0]) await markPostgres(client, { cluster, node, log: LOG_OF_COPY });
      else await client.ask('SELECT pg_catalog.pg_current_xact_id()');
    });
  }

  async #control(database: string, work: (client: ControlClient) => Promise<void>): Promise<void> {
    const client = new ControlClient({ ...this.#target.server, database, applicationName: PURPOSE });
    client.on('error', () => undefined);
    await client.connect();
    const connection = connectionOf(client);
    this.#track(connection.stream);
    try {
      await work(client);
    } finally {
      this.#open.delete(connection.stream);
      await client.end();
    }
  }

  #closeData(): void {
    if (this.#data === undefined) return;
    this.#open.delete(this.#data);
    this.#data.end();
    this.#data = undefined;
  }

  /** Aborts the load, which makes the operations in progress fail. */
  abandon(): void {
    this.#abandoned = true;
    for (const connection of this.#open) connection.destroy();
  }
}

const PAGE_COLUMNS = 'loid pg_catalog.oid, pageno pg_catalog.int4, data pg_catalog.bytea';
/** Writes the received pages into their large objects. The size of such a page is a quarter of block_size. */
const PUT_PAGES = `SELECT pg_catalog.count(pg_catalog.lo_put(loid,
  pageno * pg_catalog.current_setting('block_size')::pg_catalog.int8 / 4, data)) FROM multimaster.copied_page`;

const isPages = ({ schema, name }: CopiedTable): boolean =>
  schema === LARGE_OBJECT_PAGES.schema && name === LARGE_OBJECT_PAGES.name;

/**
 * Returns a statement that disables or restores a table's CHECK constraints. Copied rows must not be checked again:
 * they passed when they were written, but could fail in another session or at another time.
 */
const checks = (how: 'waive' | 'restore', relation: string): string =>
  `SELECT multimaster.${how}_checks(${literal(relation)})`;

/**
 * Returns a statement that clears or restores a partition's `relispartition`. While the flag is clear, COPY does not
 * check the partition constraint, which the rows have already satisfied on the donor.
 */
const markPartition = (relation: string, isPartition: boolean): string =>
  `UPDATE pg_catalog.pg_class SET relispartition = ${isPartition}
    WHERE oid = ${literal(relation)}::pg_catalog.regclass AND relpartbound IS NOT NULL`;

/**
 * Returns a statement that changes `relkind`, so that COPY can fill a materialized view as if it were a table. REFRESH
 * is no alternative: it would compute current rows, while the other nodes have the rows of the last refresh.
 */
function changeKind(relation: string, from: string, to: string): string {
  return `UPDATE pg_catalog.pg_class SET relkind = ${literal(to)}, relispopulated = true
    WHERE oid = ${literal(relation)}::pg_catalog.regclass AND relkind = ${literal(from)}`;
}
