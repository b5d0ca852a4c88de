import { fragment } from '../catalog/sql/library.ts';
import { firstDatabase, isListedDatabase, isPattern, namedDatabases } from '../config/databases.ts';
import type { Config } from '../config/schema.ts';
import type { ServerObjects } from '../features/jobs/server-objects.ts';
import { connect } from '../postgres/connect.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { errorCode } from '../postgres/errors.ts';
import {
  chooseDatabases,
  findDatabases,
  MissingDatabase,
  clearPendingDrop,
  forgetKey,
  isCreated,
  markFormer,
  markPendingDrop,
  recordKey,
  recordListed,
  markLeftOut,
  type FoundDatabases,
  type KnownDatabase,
} from '../replication/databases/known-databases.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import { dropUnusedOrigins, dropUnusedSlots, removeUnusedStateFiles } from '../replication/slots/leftovers.ts';
import { isDiskFull, PgError } from '../runtime/errors.ts';
import type { LogIndex } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { FoundSubscription } from '../features/subscriptions/subscriptions.ts';
import { readProfile, type NamedValues } from '../postgres/server-profile.ts';
import { readUsage, type ServerUsage } from '../postgres/server-usage.ts';
import { requireCapacity } from './database-capacity.ts';
import { TypeOidSwitch } from './type-oid-switch.ts';

/**
 * A part of the proxy that keeps connections to databases. `leave` disconnects it from the database with the given key.
 */
interface ConnectedPart {
  leave(database: string): Promise<void>;
}

export interface DatabasesOptions {
  readonly config: Config;
  readonly replica: () => LocalReplica;
  /** The transactions that clients have prepared, with the keys of their databases. */
  readonly clientPrepared: () => readonly { readonly database: string }[];
  /** Whether the commit protocol has a transaction of this database in progress. */
  readonly hasTransactions: (key: string) => boolean;
  /** Returns the parts of the proxy, other than `replica`, that keep connections to databases. */
  readonly connectedParts: () => readonly ConnectedPart[];
  /** Called after a database has been dropped, so that the rest of the proxy can free its state for that database. */
  readonly dropped: (key: string) => void;
  /** Returns the data nodes that are not members. Empty if this node is none itself. */
  readonly absentNodes: () => readonly number[];
  /** Returns the followers that have not committed an index, by default the latest. Empty if this node is no member. */
  readonly followersBehind: (index: LogIndex | undefined) => Promise<readonly number[]>;
  /** Reports whether a new database's template lacks changes that no node has any longer. */
  readonly setTemplateLost: (key: string, isLost: boolean) => void;
  readonly isMember: () => boolean;
  /** Whether another node reports that it has dropped this database. */
  readonly isDroppedElsewhere: (key: string) => Promise<boolean>;
  readonly log: Logger;
}

/** Milliseconds for which a client waits for a database that is being created, dropped or copied. */
const WAIT_TIMEOUT = 60_000;
const NO_SUCH_DATABASE = '3D000';
const USERS_OF_DATABASE = `SELECT FROM pg_catalog.pg_stat_activity
  WHERE datname = $1 AND backend_type = 'client backend' AND application_name !~ '^pgmm'
  UNION ALL SELECT FROM pg_catalog.pg_prepared_xacts WHERE database = $1`;
/** A setting of a library that is not loaded is missing or hidden. */
const CRON_DATABASE = `SELECT current_setting('cron.database_name', true) AS name
  WHERE NOT 'NO_SHOW_ALL' = ANY (pg_settings_get_flags('cron.database_name'))`;
const SUBSCRIPTIONS = {
  name: 'pgmm_subscriptions',
  text: `SELECT s.oid, s.subname AS name, s.xmin, d.datname AS database
    FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_database d ON d.oid = s.subdbid`,
};

/**
 * Tracks this node's replicated databases as they are created, renamed and dropped. It maps each name to the database's
 * key, which identifies the database in the decision log and never changes.
 */
export class Databases implements ServerObjects {
  readonly node: number;
  readonly #options: DatabasesOptions;
  /** The replicated databases; undefined until the list has first been read from the server. */
  #known: readonly KnownDatabase[] | undefined;
  /** The open databases that have left the cluster's `databases`. Each stays in `#known` until it is unused. */
  #unlisted: readonly KnownDatabase[] = [];
  /** The names of databases that no longer belong to the cluster, although the configuration may still list them. */
  #former: ReadonlySet<string> = new Set();
  /**
   * The keys of databases that the other nodes have already dropped. Their local data is incomplete, because catch-up
   * has skipped their transactions.
   */
  #incomplete: ReadonlySet<string> = new Set();
  /** The keys of the databases to which no part of the proxy may connect at present. */
  readonly #detached = new Set<string>();
  /** The names of the databases that a job is working on. Connecting clients wait until the job has finished. */
  #blocked = new Set<string>();
  #waiting: (() => void)[] = [];
  /** For each of the proxy's own transactions in progress, the key of its database. A key can appear several times. */
  readonly #ownWrites: string[] = [];
  readonly #typeOids: TypeOidSwitch;
  #isPolling = false;
  #client: Promise<ControlClient> | undefined;

  constructor(options: DatabasesOptions) {
    this.#options = options;
    this.node = options.config.node;
    this.#typeOids = new TypeOidSwitch(options.config, options.log);
  }

  /**
   * Runs `work` on a connection to the first database. The connection stays open, because it is used every few seconds.
   */
  async #withClient<T>(work: (client: ControlClient) => Promise<T>): Promise<T> {
    this.#client ??= this.#connect();
    return await work(await this.#client);
  }

  #connect(): Promise<ControlClient> {
    const { config } = this.#options;
    const client = connect(config, config.databases[0], 'pgmm databases');
    const forget = () => (this.#client = undefined);
    client.then((one) => one.once('end', forget), forget);
    return client.catch((error: unknown) => {
      const isMissing = errorCode(error) === NO_SUCH_DATABASE;
      throw isMissing ? new MissingDatabase(config.databases[0]) : error;
    });
  }

  async stop(): Promise<void> {
    await (await this.#client?.catch(() => undefined))?.end();
  }

  #choose(found: FoundDatabases): readonly KnownDatabase[] {
    this.#former = found.former;
    this.#incomplete = new Set(found.pendingDrop);
    const { config, replica } = this.#options;
    const listed = chooseDatabases(found, config.databases);
    this.#unlisted = (this.#known ?? []).filter(
      ({ key, name }) =>
        !isListedDatabase(name, config.databases) &&
        found.present.some((one) => one.name === name && one.key === undefined) &&
        replica().database(key) !== undefined,
    );
    this.#known = [...listed, ...this.#unlisted];
    return this.#known;
  }

  /**
   * Reads the current list from the server, and returns the databases that the proxy should connect to. The list begins
   * with the first database, which stores the server-wide state.
   */
  async read(): Promise<readonly KnownDatabase[]> {
    const known = this.#choose(await this.#withClient(findDatabases));
    return known.filter(({ key }) => !this.#detached.has(key));
  }

  /** Returns the current databases, and the names of former databases that no longer belong to the cluster. */
  async list(): Promise<{ readonly known: readonly KnownDatabase[]; readonly former: ReadonlySet<string> }> {
    return { known: await this.read(), former: this.#former };
  }

  /**
   * Returns the key of the database that a client connects to, or undefined if the database is not replicated. Waits
   * while a job is creating, copying or dropping the database.
   */
  async find(name: string): Promise<string | undefined> {
    if (!(await this.#waitWhile(() => this.#blocked.has(name))))
      throw new PgError('55006', `database "${name}" is being created, copied or dropped`, { severity: 'FATAL' });
    if (this.#known === undefined) await this.read();
    return this.#unlisted.some((one) => one.name === name) ? undefined : this.keyOf(name);
  }

  /** Waits until the condition is false. Returns false if that takes longer than WAIT_TIMEOUT. */
  async #waitWhile(isBlocked: () => boolean): Promise<boolean> {
    const deadline = performance.now() + WAIT_TIMEOUT;
    while (isBlocked()) {
      if (performance.now() > deadline) return false;
      await new Promise<void>((resolve) => {
        const timer = setTimeout(resolve, 1000);
        this.#waiting.push(() => {
          clearTimeout(timer);
          resolve();
        });
      });
    }
    return true;
  }

  keyOf(name: string): string | undefined {
    return this.#known?.find((one) => one.name === name)?.key;
  }

  nameOf(key: string): string {
    return this.#known?.find((one) => one.key === key)?.name ?? key;
  }

  clientPreparedIn(name: string): number {
    const key = this.keyOf(name);
    return this.#options.clientPrepared().filter(({ database }) => database === key).length;
  }

  isFirstDatabase(name: string): boolean {
    return this.keyOf(name) === firstDatabase(this.#options.config);
  }

  /** Whether the key belongs to a replicated database that a client has since dropped through a proxy. */
  isDropped(key: string): boolean {
    if (this.#known === undefined || this.#detached.has(key) || this.#known.some((one) => one.key === key))
      return false;
    return isCreated(key) || this.#former.has(key);
  }

  /**
   * Returns whether catch-up should skip a database's log entries, because the configuration no longer lists it. If so,
   * marks the database as out of date, so that it cannot simply be added to the configuration again.
   */
  async skipIfUnlisted(key: string): Promise<boolean> {
    if (this.#known === undefined || isCreated(key) || this.#former.has(key)) return false;
    if (this.#known.some((one) => one.key === key)) return false;
    this.#options.log.warn({ database: key }, 'ignoring changes of a database that is not listed under "databases"');
    await this.#withClient((client) => markLeftOut(client, key));
    return true;
  }

  /** Records that catch-up skips a database's transactions, because the other nodes have already dropped it. */
  async markIncomplete(key: string): Promise<void> {
    if (this.#incomplete.has(key)) return;
    await this.#withClient((client) => markPendingDrop(client, key));
    this.#incomplete = new Set([...this.#incomplete, key]);
  }

  async isIncomplete(template: string, key: string): Promise<boolean> {
    if (!this.#incomplete.has(this.keyOf(template) ?? '')) return false;
    const isNeeded = !(await this.#options.isDroppedElsewhere(key));
    this.#options.setTemplateLost(key, isNeeded);
    if (!isNeeded) await this.markIncomplete(key);
    return isNeeded;
  }

  async nodesMissingRoles(name: string): Promise<readonly number[]> {
    const { config, replica, absentNodes, followersBehind } = this.#options;
    const [absent, key] = [absentNodes(), this.keyOf(name)];
    if (absent.length + config.followers.length === 0 || key === undefined) return [];
    const client = await connect(config, name, 'pgmm databases');
    const found = await client.ask(`SELECT WHERE ${fragment('has_kept_role_change')}`).finally(() => client.end());
    if (found.rowCount === 0) return [];
    return absent.length > 0 ? absent : await followersBehind(replica().database(key)?.rolesChangedAt);
  }

  blockClients(names: readonly string[]): void {
    this.#blocked = new Set(names);
    this.#wake();
  }

  #wake(): void {
    for (const wake of this.#waiting.splice(0)) wake();
  }

  async ownWrite<T>(key: string, write: () => Promise<T>): Promise<T> {
    // Writes to the first database never wait. Jobs store their state in that database, so a job that has blocked it
    // would wait for itself.
    const isBlocked = (): boolean => key !== firstDatabase(this.#options.config) && this.#blocked.has(this.nameOf(key));
    await this.#waitWhile(() => isBlocked() && !this.#detached.has(key));
    if (isBlocked() || this.#detached.has(key) || this.isDropped(key))
      throw new PgError('57P03', `database "${this.nameOf(key)}" is being copied, changed or dropped`);
    this.#ownWrites.push(key);
    try {
      return await write();
    } finally {
      this.#ownWrites.splice(this.#ownWrites.indexOf(key), 1);
    }
  }

  async schemaChanged(key: string): Promise<void> {
    await this.#options.replica().database(key)?.schemaChanged();
  }

  ownWritesIn(name: string): number {
    const key = this.keyOf(name);
    return this.#ownWrites.filter((one) => one === key).length;
  }

  async requireRoomFor(name: string): Promise<void> {
    const { config } = this.#options;
    if (!this.#options.isMember()) return;
    const named = namedDatabases(config).filter((one) => !this.#former.has(one));
    const others = (this.#known ?? []).filter((one) => one.name !== name && !named.includes(one.key));
    await this.#withClient((client) => requireCapacity(client, config, others.length + 1));
  }

  async addDatabase(name: string, key: string, isUnwanted: () => boolean): Promise<void> {
    const database = { name, key };
    // Hide the new database from `read` until it is set up. Otherwise, a reconnect to PostgreSQL in the meantime would
    // also open this database. The other databases would then be delayed, because creating replication slots waits for
    // all open transactions. Hiding the database is safe, because no client writes to it yet.
    this.#detached.add(key);
    await this.#withClient((client) => recordKey(client, database));
    this.#known = [...(this.#known ?? []), database];
    try {
      await this.#options.replica().add(database, { isUnwanted });
      this.#detached.delete(key);
    } catch (error) {
      this.#known = this.#known.filter((one) => one !== database);
      throw explainResourceError(error);
    }
  }

  async disconnectFrom(name: string): Promise<void> {
    const key = this.keyOf(name);
    if (key === undefined) return;
    this.#detached.add(key);
    // Wake the writes that wait for this database, so that they fail. `leave` would otherwise wait for them.
    this.#wake();
    for (const part of this.#options.connectedParts()) await part.leave(key);
    await this.#options.replica().leave(key);
  }

  async reconnectTo(name: string): Promise<void> {
    const database = this.#known?.find((one) => one.name === name);
    if (database === undefined) return;
    this.#detached.delete(database.key);
    await this.#open(database);
  }

  /**
   * Opens the connections that replicate a database. A failure is only logged: if PostgreSQL is down, all databases are
   * opened when the proxy reconnects.
   */
  async #open(database: KnownDatabase): Promise<void> {
    await this.#options
      .replica()
      .add(database)
      .catch((error: unknown) =>
        this.#options.log.warn({ err: error, database: database.name }, 'could not open the database yet'),
      );
  }

  async forget(name: string): Promise<void> {
    const key = this.keyOf(name);
    await this.#withClient(async (client) => {
      // Record the database as dropped, because the configuration may still list its name.
      if (key !== undefined && !isCreated(key)) await markFormer(client, key);
      // Delete the stored key even if `key` is undefined. A database whose setup failed has a stored key, but is not in
      // `#known`.
      await forgetKey(client, name);
    });
    if (key === undefined) return;
    if (!isCreated(key)) this.#former = new Set([...this.#former, key]);
    this.#known = this.#known?.filter((one) => one.key !== key);
    this.#detached.delete(key);
    this.#options.dropped(key);
  }

  async recordKey(name: string): Promise<void> {
    const key = this.keyOf(name);
    if (key !== undefined) await this.#withClient((client) => recordKey(client, { key, name }));
  }

  async renamed(name: string, newName: string): Promise<void> {
    const key = this.keyOf(name);
    if (key === undefined) return;
    const database = { key, name: newName };
    await this.#withClient((client) => recordKey(client, database));
    this.#known = this.#known?.map((one) => (one.key === key ? database : one));
  }

  locationOf(tablespace: string): string | undefined {
    return this.#options.config.reclone.tablespaces.find(({ name }) => name === tablespace)?.location;
  }

  /**
   * Polls the server's list of databases; called periodically. Opens databases that match the configuration but were
   * created directly on PostgreSQL. Also removes the replication origins, slots and files that dropped databases left
   * behind.
   */
  async poll(): Promise<void> {
    const replica = this.#options.replica();
    if (this.#isPolling || !replica.isUp || this.#blocked.size > 0) return;
    this.#isPolling = true;
    try {
      await this.#withClient(async (client) => {
        const known = this.#known;
        const found = await findDatabases(client);
        await dropUnusedOrigins(client, this.#options.config.commit.committers, replica.history.from);
        // A job has changed the databases during the queries above, or is about to, so `found` may be stale.
        if (known !== this.#known || this.#blocked.size > 0) return;
        const chosen = this.#choose(found);
        await recordListed(client, chosen, this.#options.config.databases);
        const droppedKeys = found.pendingDrop.filter((key) => !chosen.some((one) => one.key === key));
        if (droppedKeys.length > 0) await clearPendingDrop(client, droppedKeys);
        const others = found.present.filter(({ key, name }) => key === undefined && this.keyOf(name) === undefined);
        await dropUnusedSlots(
          client,
          others.map(({ name }) => name),
        );
        await removeUnusedStateFiles(client, this.#options.config.dataDir);
        for (const database of chosen)
          if (replica.database(database.key) === undefined && !this.#detached.has(database.key))
            await this.#open(database);
        for (const database of this.#unlisted) await this.#leaveIfUnused(client, database);
        await this.#typeOids.poll((this.#known ?? []).map(({ name }) => name));
      });
    } catch (error) {
      this.#options.log.warn(`could not list the databases of PostgreSQL: ${(error as Error).message}`);
    } finally {
      this.#isPolling = false;
    }
  }

  async #leaveIfUnused(client: ControlClient, { key, name }: KnownDatabase): Promise<void> {
    const { connectedParts, hasTransactions, replica, dropped, log } = this.#options;
    if ((await client.ask(USERS_OF_DATABASE, [name])).rowCount !== 0) return;
    this.#detached.add(key);
    try {
      for (const part of connectedParts()) await part.leave(key);
      // A session of another node may still be writing.
      if (hasTransactions(key)) return;
      await replica().leave(key);
      this.#known = this.#known?.filter((one) => one.key !== key);
      dropped(key);
      log.info({ database: name }, 'no longer replicating a database that is not listed under "databases"');
    } finally {
      this.#detached.delete(key);
    }
  }

  profile(): Promise<NamedValues> {
    return this.#withClient(readProfile);
  }

  usage(): Promise<ServerUsage> {
    return this.#withClient(readUsage);
  }

  /** Returns the key of pg_cron's database, if the server has loaded that library and the database is replicated. */
  async cronDatabase(): Promise<string | undefined> {
    const { rows } = await this.#withClient((client) => client.ask<{ name: string }>(CRON_DATABASE));
    return rows.length === 0 ? undefined : this.keyOf(rows[0].name);
  }

  /** Returns the subscriptions in the replicated databases that are currently open. */
  async subscriptions(): Promise<FoundSubscription[]> {
    const { rows } = await this.#withClient((client) => client.ask<FoundSubscription>(SUBSCRIPTIONS));
    return rows.flatMap((row) => {
      const database = this.keyOf(row.database);
      return database === undefined || this.#detached.has(database) ? [] : [{ ...row, database }];
    });
  }

  /** The names of the replicated databases, for display to operators. */
  get names(): readonly string[] {
    return this.#known?.map(({ name }) => name) ?? this.#options.config.databases.filter((name) => !isPattern(name));
  }
}

/**
 * Adds an explanation to an error that was caused by insufficient resources. Each database needs replication slots,
 * replication origins and connections, all of which PostgreSQL limits.
 */
function explainResourceError(error: unknown): unknown {
  const { message } = error as Error;
  if (isDiskFull(error)) return new PgError('53100', `cannot add another database: ${message}`);
  const state = errorCode(error);
  if (!state.startsWith('53')) return error;
  return new PgError(state, `cannot add another database: ${message}`, {
    hint:
      'Raise max_replication_slots, max_wal_senders and max_connections (and max_active_replication_origins from ' +
      'PostgreSQL 18 on) on every node and restart the servers in turn, or drop unused databases.',
  });
}
