import { homeDatabase, isPattern } from '../config/databases.ts';
import type { Config } from '../config/schema.ts';
import type { ServerObjects } from '../jobs/server-objects.ts';
import { connect } from '../postgres/connect.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { errorCode } from '../postgres/errors.ts';
import {
  chooseDatabases,
  findDatabases,
  MissingDatabase,
  forgetHollow,
  forgetKey,
  isCreated,
  noteFormer,
  noteHollow,
  noteKey,
  noteLeftOut,
  type FoundDatabases,
  type KnownDatabase,
} from '../replication/databases/known-databases.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import { dropUnusedOrigins, dropUnusedSlots, removeUnusedNotes } from '../replication/slots/leftovers.ts';
import { isDiskFull, PgError } from '../runtime/errors.ts';
import type { Logger } from '../runtime/log.ts';
import type { FoundSubscription } from '../subscriptions/subscriptions.ts';
import { readProfile, type NamedValues } from '../postgres/server-profile.ts';

/** Parts of the proxy that are connected to databases, by key. */
interface Tenant {
  leave(database: string): Promise<void>;
}

export interface DatabasesOptions {
  readonly config: Config;
  readonly replica: () => LocalReplica;
  /** The transactions that clients have prepared, with the keys of their databases. */
  readonly parked: () => readonly { readonly database: string }[];
  /** Beside the replica. */
  readonly tenants: () => readonly Tenant[];
  /** Releases what the other parts keep in memory for a database that has been dropped. */
  readonly dropped: (key: string) => void;
  /** Whether another node says that it has dropped this database. */
  readonly isDroppedElsewhere: (key: string) => Promise<boolean>;
  readonly log: Logger;
}

/** Milliseconds for which a client waits for a database that is being created, dropped or copied. */
const HOLD_LIMIT = 60_000;
const NO_SUCH_DATABASE = '3D000';
const SUBSCRIPTIONS = {
  name: 'pgmm_subscriptions',
  text: `SELECT s.oid, s.subname AS name, s.xmin, d.datname AS database
    FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_database d ON d.oid = s.subdbid`,
};

/** The databases of the cluster on this node, as they come and go. */
export class Databases implements ServerObjects {
  readonly node: number;
  readonly #options: DatabasesOptions;
  /** Undefined before the server could be asked. */
  #known: readonly KnownDatabase[] | undefined;
  #former: ReadonlySet<string> = new Set();
  #hollow: ReadonlySet<string> = new Set();
  /** Keys of those that nothing may be connected to. */
  readonly #aside = new Set<string>();
  #held = new Set<string>();
  #waiting: (() => void)[] = [];
  /** The key of its database for each transaction of the proxy's own that is under way. */
  readonly #ownWrites: string[] = [];
  #isLooking = false;
  #client: Promise<ControlClient> | undefined;

  constructor(options: DatabasesOptions) {
    this.#options = options;
    this.node = options.config.node;
  }

  /** In the first database, over a connection that stays: it is asked every few seconds. */
  async #ask<T>(work: (client: ControlClient) => Promise<T>): Promise<T> {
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
    this.#hollow = new Set(found.hollow);
    this.#known = chooseDatabases(found, this.#options.config.databases);
    return this.#known;
  }

  /** Those that are to be open, as the server has them now; the first one keeps what concerns no single database. */
  async read(): Promise<readonly KnownDatabase[]> {
    const known = this.#choose(await this.#ask(findDatabases));
    return known.filter(({ key }) => !this.#aside.has(key));
  }

  /** As they are now, and names that are none of the cluster's any more. */
  async list(): Promise<{ readonly known: readonly KnownDatabase[]; readonly former: ReadonlySet<string> }> {
    return { known: await this.read(), former: this.#former };
  }

  /**
   * What the log calls a database that a client asks for; undefined where it is none of the cluster's. Waits while a
   * job is at it.
   */
  async find(name: string): Promise<string | undefined> {
    if (!(await this.#waitWhile(() => this.#held.has(name))))
      throw new PgError('55006', `database "${name}" is being created, copied or dropped`, { severity: 'FATAL' });
    if (this.#known === undefined) await this.read();
    return this.keyOf(name);
  }

  /** False where the condition has outlasted HOLD_LIMIT. */
  async #waitWhile(isHeld: () => boolean): Promise<boolean> {
    const deadline = performance.now() + HOLD_LIMIT;
    while (isHeld()) {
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

  parkedIn(name: string): number {
    const key = this.keyOf(name);
    return this.#options.parked().filter(({ database }) => database === key).length;
  }

  isHome(name: string): boolean {
    return this.keyOf(name) === homeDatabase(this.#options.config);
  }

  /** It was the cluster's, and a client of a proxy has dropped it. */
  isDropped(key: string): boolean {
    if (this.#known === undefined || this.#aside.has(key) || this.#known.some((one) => one.key === key)) return false;
    return isCreated(key) || this.#former.has(key);
  }

  /**
   * Whether what the log says of a database is to be passed over, as the configuration does not name it any more. What
   * stays behind so can't be taken in again as it is.
   */
  async leaveOut(key: string): Promise<boolean> {
    if (this.#known === undefined || isCreated(key) || this.#former.has(key)) return false;
    if (this.#known.some((one) => one.key === key)) return false;
    this.#options.log.warn({ database: key }, 'ignoring changes of a database that is not listed under "databases"');
    await this.#ask((client) => noteLeftOut(client, key));
    return true;
  }

  async passedOver(key: string): Promise<void> {
    if (this.#hollow.has(key)) return;
    await this.#ask((client) => noteHollow(client, key));
    this.#hollow = new Set([...this.#hollow, key]);
  }

  async isIncomplete(template: string, key: string): Promise<boolean> {
    if (!this.#hollow.has(this.keyOf(template) ?? '')) return false;
    if (!(await this.#options.isDroppedElsewhere(key))) return true;
    await this.passedOver(key);
    return false;
  }

  hold(names: readonly string[]): void {
    this.#held = new Set(names);
    this.#wake();
  }

  #wake(): void {
    for (const wake of this.#waiting.splice(0)) wake();
  }

  async ownWrite<T>(key: string, write: () => Promise<T>): Promise<T> {
    // The jobs that hold databases are written down in the first one, whatever they name.
    const isHeld = (): boolean => key !== homeDatabase(this.#options.config) && this.#held.has(this.nameOf(key));
    await this.#waitWhile(() => isHeld() && !this.#aside.has(key));
    if (isHeld() || this.#aside.has(key) || this.isDropped(key))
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

  async take(name: string, key: string, isUnwanted: () => boolean): Promise<void> {
    const database = { name, key };
    // Where connections to PostgreSQL are lost meanwhile, all others come back without it: making its slots may take as
    // long as any transaction, and nobody writes to it yet.
    this.#aside.add(key);
    await this.#ask((client) => noteKey(client, database));
    this.#known = [...(this.#known ?? []), database];
    try {
      await this.#options.replica().add(database, { isUnwanted });
      this.#aside.delete(key);
    } catch (error) {
      this.#known = this.#known.filter((one) => one !== database);
      throw noRoom(error);
    }
  }

  async stepAside(name: string): Promise<void> {
    const key = this.keyOf(name);
    if (key === undefined) return;
    this.#aside.add(key);
    // A tenant waits for its writes, which may be waiting for the database.
    this.#wake();
    for (const tenant of this.#options.tenants()) await tenant.leave(key);
    await this.#options.replica().leave(key);
  }

  async comeBack(name: string): Promise<void> {
    const database = this.#known?.find((one) => one.name === name);
    if (database === undefined) return;
    this.#aside.delete(database.key);
    await this.#open(database);
  }

  /** Where PostgreSQL is lost meanwhile, all are opened when it is back. */
  async #open(database: KnownDatabase): Promise<void> {
    await this.#options
      .replica()
      .add(database)
      .catch((error: unknown) =>
        this.#options.log.warn({ err: error, database: database.name }, 'a database cannot be used yet'),
      );
  }

  async forget(name: string): Promise<void> {
    const key = this.keyOf(name);
    await this.#ask(async (client) => {
      // The configuration may go on naming it.
      if (key !== undefined && !isCreated(key)) await noteFormer(client, key);
      // Also of one that could not be taken in, which nothing else knows of any more.
      await forgetKey(client, name);
    });
    if (key === undefined) return;
    if (!isCreated(key)) this.#former = new Set([...this.#former, key]);
    this.#known = this.#known?.filter((one) => one.key !== key);
    this.#aside.delete(key);
    this.#options.dropped(key);
  }

  async recordKey(name: string): Promise<void> {
    const key = this.keyOf(name);
    if (key !== undefined) await this.#ask((client) => noteKey(client, { key, name }));
  }

  async renamed(name: string, newName: string): Promise<void> {
    const key = this.keyOf(name);
    if (key === undefined) return;
    const database = { key, name: newName };
    await this.#ask((client) => noteKey(client, database));
    this.#known = this.#known?.map((one) => (one.key === key ? database : one));
  }

  locationOf(tablespace: string): string | undefined {
    return this.#options.config.reclone.tablespaces.find(({ name }) => name === tablespace)?.location;
  }

  /**
   * Takes in what was made past the proxies and the configuration names, and lets go of what dropped ones have left. To
   * be called now and then.
   */
  async look(): Promise<void> {
    const replica = this.#options.replica();
    if (this.#isLooking || !replica.isUp || this.#held.size > 0) return;
    this.#isLooking = true;
    try {
      await this.#ask(async (client) => {
        const known = this.#known;
        const found = await findDatabases(client);
        await dropUnusedOrigins(client, this.#options.config.commit.committers, replica.historyFrom);
        // A job has been at them meanwhile.
        if (known !== this.#known || this.#held.size > 0) return;
        const chosen = this.#choose(found);
        const gone = found.hollow.filter((key) => !chosen.some((one) => one.key === key));
        if (gone.length > 0) await forgetHollow(client, gone);
        const others = found.present.filter(({ key, name }) => key === undefined && this.keyOf(name) === undefined);
        await dropUnusedSlots(
          client,
          others.map(({ name }) => name),
        );
        await removeUnusedNotes(client, this.#options.config.dataDir);
        for (const database of chosen)
          if (replica.database(database.key) === undefined && !this.#aside.has(database.key))
            await this.#open(database);
      });
    } catch (error) {
      this.#options.log.warn(`could not list the databases of PostgreSQL: ${(error as Error).message}`);
    } finally {
      this.#isLooking = false;
    }
  }

  profile(): Promise<NamedValues> {
    return this.#ask(readProfile);
  }

  /** Of the databases that are in use. */
  async subscriptions(): Promise<FoundSubscription[]> {
    const { rows } = await this.#ask((client) => client.ask<FoundSubscription>(SUBSCRIPTIONS));
    return rows.flatMap((row) => {
      const database = this.keyOf(row.database);
      return database === undefined || this.#aside.has(database) ? [] : [{ ...row, database }];
    });
  }

  /** By name, for operators. */
  get names(): readonly string[] {
    return this.#known?.map(({ name }) => name) ?? this.#options.config.databases.filter((name) => !isPattern(name));
  }
}

/** Each database takes slots, origins and connections, which PostgreSQL has only so many of. */
function noRoom(error: unknown): unknown {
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
