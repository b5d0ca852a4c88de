import { setTimeout as sleep } from 'node:timers/promises';
import type { NodeId } from '../../../runtime/ids.ts';
import { quote } from '../../../runtime/sql-text.ts';
import type { ServerConnection } from '../../../postgres/connection.ts';
import { ControlClient } from '../../../postgres/control-client.ts';
import { APPLICATION_NAME } from '../../../replication/commit/origins.ts';
import { IncompatibleServer, type CopyPiece, type CopySource } from '../copy-source.ts';
import {
  invalidIndexes,
  LARGE_OBJECT_PAGES,
  largeObjects,
  readDatabase,
  readExtensions,
  readGlobals,
  readProxyTables,
  sentGeneratedColumns,
  sequencePositions,
  type SourceTable,
} from './contents.ts';
import { copyOut } from './copy-stream.ts';
import {
  connectReader,
  releaseSchema,
  releaseTable,
  takeCut,
  type Cut,
  type CutDatabase,
  type CutOptions,
} from './cut.ts';
import { extensionOwners } from './extensions.ts';
import { withoutKeyChecks } from './foreign-keys.ts';
import { COPY_FORMAT, encodeData, encodeFrame } from './frames.ts';
import { queriedRows } from './queried-rows.ts';
import { dumpSchema, type LibpqEnvironment, type SchemaDump } from './schema-dump.ts';
import { findTools, toolPaths, type DumpTools } from './tools.ts';

export interface LogicalCopyOptions extends CutOptions {
  readonly node: NodeId;
  /** The databases' keys in the decision log. `former` lists the databases that have left the cluster. */
  readonly keys: readonly string[];
  readonly former: readonly string[];
  /** The directory of pg_dump and pg_restore, if it is configured. */
  readonly toolsDirectory: string | undefined;
  readonly environment: () => Promise<LibpqEnvironment>;
  /** The major version of the receiving server. */
  readonly forMajor: number;
  /** Maximum transfer rate in bytes per second. */
  readonly rate: number;
}

/** Milliseconds between checks whether the copy's locks block another session. */
const WATCH_INTERVAL = 500;
/**
 * Milliseconds after which a piece is sent even if it is short or empty. Otherwise the receiver's request would time
 * out during a long step, such as pg_dump.
 */
const PIECE_TIME = 10_000;
const WAITS = `SELECT EXISTS (SELECT FROM pg_catalog.pg_locks
  WHERE NOT granted AND pg_catalog.pg_blocking_pids(pid) && $1::pg_catalog.int4[]) AS waits`;

/**
 * Streams the contents of a running server's databases as of one log index, in the format of frames.ts. The receiving
 * server may have the same or a later major version.
 *
 * Each table stays locked until it has been read. The copy fails as soon as such a lock blocks another session, because
 * the donor's own work has priority.
 */
export class LogicalCopy implements CopySource {
  readonly #options: LogicalCopyOptions;
  readonly #tools: DumpTools;
  readonly #cut: Cut;
  readonly #control: ControlClient;
  readonly #frames: AsyncGenerator<Buffer, void>;
  readonly #stopping = new AbortController();
  readonly #watch: NodeJS.Timeout;
  readonly #began = performance.now();
  /** A second connection to the database that is being read, for steps that need a read-write transaction. */
  #writable: ServerConnection | undefined;
  /** The frame that is being produced. It can take longer than one call of `take`. */
  #nextFrame: Promise<Buffer | undefined> | undefined;
  #total = 0;
  #sent = 0;
  #rest = Buffer.alloc(0);
  #error: Error | undefined;

  /** Takes the snapshots and starts a copy. Rejects if this server cannot supply a copy for the receiver. */
  static async begin(options: LogicalCopyOptions): Promise<LogicalCopy> {
    const { server, databases, toolsDirectory, forMajor } = options;
    const applicationName = `${APPLICATION_NAME} logical copy`;
    const control = new ControlClient({ ...server, database: databases[0], applicationName });
    // The next query reports a broken connection.
    control.on('error', () => undefined);
    try {
      await control.connect();
      const { rows } = await control.ask<{ major: number; programs: string | null }>(
        `SELECT pg_catalog.current_setting('server_version_num')::pg_catalog.int4 / 10000 AS major,
           (SELECT setting FROM pg_catalog.pg_config WHERE name = 'BINDIR') AS programs`,
      );
      const [{ major, programs }] = rows;
      if (major > forMajor)
        throw new IncompatibleServer(
          `it runs PostgreSQL ${major}, whose contents PostgreSQL ${forMajor} may not support`,
        );
      const tools = await findTools(toolPaths(toolsDirectory, programs), major, forMajor);
      return new LogicalCopy(options, { tools, control, cut: await takeCut(options) }, major);
    } catch (error) {
      await control.end();
      throw error;
    }
  }

  private constructor(
    options: LogicalCopyOptions,
    { tools, control, cut }: { tools: DumpTools; control: ControlClient; cut: Cut },
    major: number,
  ) {
    this.#options = options;
    this.#tools = tools;
    this.#control = control;
    this.#cut = cut;
    this.#total = cut.databases.flatMap(({ tables }) => tables.map(({ size }) => size)).reduce((a, b) => a + b, 0);
    this.#frames = this.#produce(major);
    this.#watch = setInterval(() => void this.#failIfBlocking(), WATCH_INTERVAL);
  }

  async #failIfBlocking(): Promise<void> {
    const pids = this.#cut.databases.map(({ reader }) => reader.pid);
    if (this.#writable !== undefined) pids.push(this.#writable.pid);
    try {
      const { rows } = await this.#control.ask<{ waits: boolean }>(WAITS, [pids]);
      if (rows[0].waits) this.#fail(new Error('a schema statement waits for a table that was not copied yet'));
    } catch (error) {
      this.#fail(error as Error);
    }
  }

  async *#produce(major: number): AsyncGenerator<Buffer, void> {
    const { index, databases } = this.#cut;
    const { node, keys, former } = this.#options;
    const names = databases.map(({ name }) => name);
    const extensions = (await Promise.all(databases.map(({ reader }) => readExtensions(reader)))).flat();
    const globals = await readGlobals(databases[0].reader, names);
    const header = {
      format: COPY_FORMAT,
      node,
      major,
      index,
      databases: names,
      keys,
      former,
      extensions,
      ...globals,
    } as const;
    yield encodeFrame({ type: 'header', header });
    const dumps: SchemaDump[] = [];
    for (const database of databases) dumps.push(await this.#dump(database));
    for (const [at, database] of databases.entries()) yield* this.#database(database, dumps[at]);
    for (const [at, { after }] of dumps.entries()) yield encodeFrame({ type: 'rest', database: names[at], sql: after });
    yield encodeFrame({ type: 'end' });
  }

  async #dump({ name: database, snapshot, reader }: CutDatabase): Promise<SchemaDump> {
    const { signal } = this.#stopping;
    const environment = await this.#options.environment();
    const dump = await dumpSchema(this.#tools, environment, { database, snapshot, signal }, reader);
    const invalid = await invalidIndexes(reader);
    const generated = await sentGeneratedColumns(reader);
    const owners = await extensionOwners(reader);
    return {
      before: [dump.before, invalid.before, generated.before].join('\n'),
      after: [generated.after, await withoutKeyChecks(reader, dump.after), invalid.after, owners].join('\n'),
    };
  }

  async *#database(database: CutDatabase, { before }: SchemaDump): AsyncGenerator<Buffer, void> {
    const { name, reader, tables } = database;
    yield encodeFrame({ type: 'database', database: await readDatabase(reader, name) });
    yield encodeFrame({ type: 'sql', sql: before });
    for (const proxyTable of await readProxyTables(reader)) yield* this.#table(database, proxyTable);
    let hasLargeObjects = false;
    for await (const sql of largeObjects(reader)) {
      hasLargeObjects = true;
      yield encodeFrame({ type: 'sql', sql });
    }
    if (hasLargeObjects) yield* this.#table(database, LARGE_OBJECT_PAGES);
    await releaseSchema(database);
    for (const [at, table] of tables.entries()) {
      yield* this.#table(database, table);
      await releaseTable(database, at);
    }
    yield encodeFrame({ type: 'sql', sql: await sequencePositions(reader, await this.#connectWritable(name)) });
    this.#closeWritable();
    await reader.query('COMMIT');
  }

  async #connectWritable(database: string): Promise<ServerConnection> {
    this.#writable = await connectReader(this.#options.server, database);
    if (this.#error === undefined) return this.#writable;
    this.#closeWritable();
    throw this.#error;
  }

  #closeWritable(): void {
    this.#writable?.destroy();
    this.#writable = undefined;
  }

  /**
   * Yields a table's rows in COPY format, and returns their number. A user's table is read by plain COPY if possible,
   * because that plans no query and so runs no user's function.
   */
  async *#rows({ name, reader, snapshot }: CutDatabase, table: SourceTable): AsyncGenerator<Buffer, number> {
    const { relation, columns, query } = table;
    if (relation === undefined) return yield* copyOut(reader, `COPY (${query}) TO STDOUT`);
    if (relation.isDirect) {
      const list = columns.length === 0 ? '' : `(${columns.map(quote).join(', ')})`;
      return yield* copyOut(reader, `COPY ${quote(table.schema)}.${quote(table.name)} ${list} TO STDOUT`);
    }
    const rows = yield* queriedRows(await this.#connectWritable(name), snapshot, table, relation.oid);
    this.#closeWritable();
    return rows;
  }

  async *#table(database: CutDatabase, table: SourceTable): AsyncGenerator<Buffer, void> {
    const { schema, name, kind, columns } = table;
    yield encodeFrame({ type: 'table', table: { schema, name, kind, columns } });
    const data = this.#rows(database, table);
    for (;;) {
      const { value, done } = await data.next();
      if (done === true) {
        yield encodeFrame({ type: 'table-end', rows: value });
        return;
      }
      yield encodeData(value);
    }
  }

  async take(limit: number): Promise<CopyPiece> {
    const taken: Buffer[] = [this.#rest];
    let size = this.#rest.length;
    let end = false;
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<'late'>((resolve) => (timer = setTimeout(() => resolve('late'), PIECE_TIME)));
    try {
      while (size < limit && !end) {
        this.#nextFrame ??= this.#next();
        // The first piece must not be empty, because a second request for offset 0 would start a new copy.
        const frame = await (this.#sent + size === 0 ? this.#nextFrame : Promise.race([this.#nextFrame, late]));
        if (frame === 'late') break;
        this.#nextFrame = undefined;
        if (frame === undefined) end = true;
        else taken.push(frame);
        size += frame?.length ?? 0;
      }
    } finally {
      clearTimeout(timer);
    }
    const all = taken.length === 1 ? this.#rest : Buffer.concat(taken);
    const bytes = all.subarray(0, limit);
    this.#rest = all.subarray(limit);
    this.#sent += bytes.length;
    await this.#throttle();
    if (this.#error !== undefined) throw this.#error;
    // Even after the last frame, bytes beyond `limit` may remain for the next call.
    const isLast = end && this.#rest.length === 0;
    if (isLast) this.#close();
    return { bytes, end: isLast, total: this.#total };
  }

  async #next(): Promise<Buffer | undefined> {
    if (this.#error !== undefined) throw this.#error;
    try {
      const { value, done } = await this.#frames.next();
      return done === true ? undefined : value;
    } catch (error) {
      throw this.#fail(error as Error);
    }
  }

  async #throttle(): Promise<void> {
    const ahead = (this.#sent / this.#options.rate) * 1000 - (performance.now() - this.#began);
    if (ahead > 0) await sleep(ahead);
  }

  stop(): void {
    this.#fail(new Error('the copy was abandoned'));
  }

  /** Ends the copy and returns its first error. Later errors are usually just the result of closing the connections. */
  #fail(error: Error): Error {
    this.#error ??= error;
    this.#close();
    return this.#error;
  }

  #close(): void {
    clearInterval(this.#watch);
    this.#stopping.abort();
    for (const { reader } of this.#cut.databases) reader.destroy();
    this.#closeWritable();
    // The connection may already be broken, which no longer matters.
    this.#control.end().catch(() => undefined);
  }
}
