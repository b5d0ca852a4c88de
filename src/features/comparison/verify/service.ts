import type pg from 'pg';
import * as z from 'zod';
import { DESCRIPTION_FORMAT, type Description } from '../../../catalog/descriptions/catalogs.ts';
import { COMPARE_EXACTLY } from '../../../catalog/sql/fragments.ts';
import { USER_TYPES, type UserType } from '../../../catalog/user-types.ts';
import { CommandError, type CommandService } from '../../../cluster/links/command-channel.ts';
import { LosslessClient } from '../../../postgres/encoding/lossless-client.ts';
import { errorCode } from '../../../postgres/errors.ts';
import { beginOwnSession } from '../../../postgres/own-session.ts';
import type { PausePoint } from '../../../replication/commit/commit-pauses.ts';
import { APPLICATION_NAME } from '../../../replication/commit/origins.ts';
import { chooseDatabases, findDatabases } from '../../../replication/databases/known-databases.ts';
import { EXTENSION_MEMBERS, majorOf, PASSWORD_DIGESTS, readDescriptions, readPending } from './catalogs.ts';
import { CommitPages } from './commits.ts';
import { checkIndex, listIndexes } from './indexes.ts';
import { INTERRUPTED, pagesOf, readCommitted, takeSnapshot, type Pauses, type SnapshotPosition } from './snapshot.ts';
import { TableReader, type Table } from './table-reader.ts';
import { Lifecycle } from '../../../runtime/lifecycle.ts';

export const VERIFY_SERVICE = 'verify';

/** The maximum milliseconds that a snapshot may wait for its point in the log. Commits continue meanwhile. */
export const MAX_SNAPSHOT_WAIT = 2000;

/** The lowest limit of a scan, in bytes per second. */
export const MIN_RATE = 32 * 1024;

/** The type of the items of each list that the operation `page` returns. */
export interface Lists {
  readonly descriptions: Description;
  readonly tables: Table;
  readonly extensionMembers: { readonly name: string | null };
}

/** The errors that a concurrent schema change causes: an object is missing or replaced, or there is a deadlock. */
const SCHEMA_CHANGED = /^(42P01|4270[34]|42809|42883|3F000|40001|40P01|55000|XX000)$/;

/** client_connection_check_interval ends a running query, and so its snapshot, once the connection is closed. */
const SESSION = `SET default_transaction_isolation = 'read committed'; SET client_connection_check_interval = '1s'`;

const JOBS = `SELECT FROM pg_stat_activity
WHERE application_name = '${APPLICATION_NAME} job' AND usename = session_user
  AND datname = current_database() AND state <> 'idle'`;

const nothing = z.null();
const text = z.string().refine((value) => !value.includes('\0'));
const oid = z.uint32();
const bits = z.int().min(0).max(64);
const selection = z.object({ table: text, byKey: z.boolean(), bits, buckets: z.array(z.string().regex(/^-?\d+$/)) });

/** Returns an operation that validates its input. */
export const operation =
  <Input, Result>(schema: z.ZodType<Input>, run: (input: Input) => Promise<Result>) =>
  (input: Input): Promise<Result> =>
    run(schema.parse(input));

export function required<T>(value: T | undefined, earlier: string): T {
  if (value === undefined) throw new Error(`the operation "${earlier}" must come first`);
  return value;
}

/**
 * Everything that `pgmm verify` reads from one database of one node. The service runs in that node's proxy or, for a
 * direct connection, in the command. The operations are part of the peer protocol, so other versions call them.
 */
export class VerifyService implements CommandService {
  readonly #connection: (database: string) => pg.ClientConfig;
  readonly #pauses: Pauses | undefined;
  readonly #setting: readonly string[] | null;
  readonly #opened: { end(): unknown }[] = [];
  readonly #lists = new Map<keyof Lists, AsyncGenerator<unknown[]>>();
  #first: { readonly database: string; readonly client: pg.Client } | undefined;
  #second: pg.Client | undefined;
  #reader: TableReader | undefined;
  #commits: CommitPages | undefined;
  /** Whether a connection has broken. Its next query fails without a SQLSTATE, so the error does not show the cause. */
  #isLost = false;
  readonly #lifecycle = new Lifecycle();

  readonly operations = {
    /** Connects to a database, and returns the server's major version. */
    connect: operation(text, async (database) => {
      if (this.#first !== undefined) throw new Error('already connected');
      this.#first = { database, client: await this.#connect(database) };
      return await majorOf(this.#client);
    }),
    /** Returns the proxy's setting `databases`, or null outside a proxy. Needs no connection. */
    setting: operation(nothing, () => Promise.resolve(this.#setting)),
    /** Returns the names of the replicated databases, given the setting `databases`. */
    databases: operation(z.array(text), async (setting) => {
      const found = await findDatabases({ ask: (query, values) => this.#client.query(query, values) });
      return chooseDatabases(found, setting).map(({ name }) => name);
    }),
    types: operation(nothing, async () => (await this.#client.query<UserType>(USER_TYPES)).rows),
    passwords: operation(
      text,
      async (key) => (await this.#client.query<Record<'role' | 'digest', string>>(PASSWORD_DIGESTS, [key])).rows,
    ),
    pending: operation(z.number(), (maxSlotLag) => readPending(this.#client, maxSlotLag)),
    committed: operation(nothing, () => readCommitted(this.#client)),
    /** Returns the next commits in the WAL, or null if the database keeps no history. */
    commits: operation(nothing, async () => {
      this.#commits ??= await CommitPages.open(this.#client).then((pages) => pages && this.#keep(pages));
      return (await this.#commits?.next()) ?? null;
    }),
    /** Returns the next indexes after an OID. This operation and the next must precede any snapshot. */
    indexes: operation(oid, (after) => listIndexes(this.#client, after)),
    checkIndex: operation(oid, (index) => checkIndex(this.#client, index)),
    /** Takes the snapshot that the operations below use, in place of any earlier snapshot. */
    snapshot: operation(z.object({ after: z.int(), timeout: z.int().min(0).max(MAX_SNAPSHOT_WAIT) }), (point) =>
      this.#snapshot(point),
    ),
    /** Makes the operations on tables compare exact texts in this snapshot. It must precede them. */
    compareExactly: operation(nothing, () => this.#client.query(COMPARE_EXACTLY).then(() => null)),
    /** Returns the format of the list `descriptions`. */
    descriptionFormat: operation(nothing, () => Promise.resolve(DESCRIPTION_FORMAT)),
    /** Returns the next items of a list, or null at its end. */
    page: operation(z.enum(['descriptions', 'tables', 'extensionMembers']), async (list) => {
      const page = await required(this.#lists.get(list), 'snapshot').next();
      return page.done === true ? null : page.value;
    }),
    /** Limits the scans in this snapshot to a number of bytes per second. */
    throttle: operation(z.number().min(MIN_RATE), (rate) => Promise.resolve((this.#tables.maxRate = rate))),
    hasJob: operation(nothing, async () => (await required(this.#second, 'snapshot').query(JOBS)).rowCount !== 0),
    digest: operation(text, (table) => this.#tables.digest(table)),
    columns: operation(text, async (table) => {
      await this.#tables.refuseNewTextForm(table);
      return (await this.#tables.columns(table)).map(({ name, isKey }) => ({ name, isKey }));
    }),
    sums: operation(z.object({ selection, bits }), (input) => this.#tables.sums(input.selection, input.bits)),
    rows: operation(selection, (input) => this.#tables.rows(input)),
  };

  constructor(connection: (database: string) => pg.ClientConfig, pauses?: Pauses, databases?: readonly string[]) {
    this.#connection = connection;
    this.#pauses = pauses;
    this.#setting = databases ?? null;
  }

  async call(name: string, input?: unknown): Promise<unknown> {
    if (!Object.hasOwn(this.operations, name)) throw new Error(`unknown operation "${name}"`);
    try {
      return await this.operations[name as keyof VerifyService['operations']](input as never);
    } catch (error) {
      if (name === 'connect') throw error;
      const code = errorCode(error);
      if (this.#isLost || code === '57P01')
        throw new CommandError(
          INTERRUPTED,
          'a connection was terminated, as when a schema change needs a table that is being compared',
        );
      throw SCHEMA_CHANGED.test(code) ? new CommandError(INTERRUPTED, (error as Error).message) : error;
    }
  }

  async close(): Promise<void> {
    this.#lifecycle.stop();
    await Promise.all(this.#opened.splice(0).map((one) => one.end()));
  }

  get #client(): pg.Client {
    return required(this.#first, 'connect').client;
  }

  get #tables(): TableReader {
    return required(this.#reader, 'snapshot');
  }

  /** Registers a connection for `close`. If the service was closed while it connected, closes it and throws. */
  async #keep<Connection extends { end(): unknown }>(connection: Connection): Promise<Connection> {
    this.#opened.push(connection);
    if (!this.#lifecycle.isStopped()) return connection;
    await this.close();
    throw new Error('the command has disconnected');
  }

  async #connect(database: string): Promise<pg.Client> {
    const config = { ...this.#connection(database), application_name: `${APPLICATION_NAME} verify` };
    const client = new LosslessClient(config, beginOwnSession);
    client.on('error', () => (this.#isLost = true));
    await client.connect().finally(() => this.#keep(client));
    await client.query(SESSION);
    return client;
  }

  async #snapshot(point: PausePoint): Promise<SnapshotPosition> {
    const { client, database } = required(this.#first, 'connect');
    if (this.#second === undefined) this.#second = await this.#connect(database);
    else await client.query('ROLLBACK');
    const { position, beginCopy } = await takeSnapshot(client, point, this.#pauses);
    this.#reader = new TableReader({ client, second: this.#second, beginCopy });
    this.#lists.set('descriptions', readDescriptions(client));
    this.#lists.set('tables', this.#reader.list());
    this.#lists.set('extensionMembers', pagesOf(client, EXTENSION_MEMBERS));
    return position;
  }
}
