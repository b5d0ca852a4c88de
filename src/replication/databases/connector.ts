import { setTimeout as pause } from 'node:timers/promises';
import type { DueCommit } from '../../commit/core/commit-queue.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { chooseLanes } from '../commit/choose-lanes.ts';
import { DatabaseReplica, type DatabaseReplicaOptions } from '../database-replica.ts';
import type { DatabasesInUse } from './databases-in-use.ts';
import type { KnownDatabase } from './known-databases.ts';
import type { LostDatabase } from './lost-databases.ts';
import { Mending } from './mending.ts';
import type { Found } from '../commit/open-requests.ts';
import type { LocalReplicaOptions } from '../replica-options.ts';

/** Of a database that nobody has ever written to. */
export interface Created {
  readonly isUnwanted: () => boolean;
}

/** Who works over the connections. */
interface ConnectionUser {
  /** Those that were asked for and are not done. */
  readonly commits: ReadonlyMap<LogIndex, DueCommit>;
  readonly databaseOptions: (known: KnownDatabase, generation: number) => DatabaseReplicaOptions;
  readonly isBusy: (replica: DatabaseReplica) => boolean;
  readonly isRecovering: () => boolean;
  readonly stopCommits: () => void;
  readonly becomesQuiet: () => Promise<void>;
  /** What became of all that was under way, by the new connections; undefined where it can't go on with that. */
  readonly findOut: (opening: ReadonlyMap<string, DatabaseReplica>) => Promise<Found | undefined>;
  readonly connected: (found: Found | undefined) => void;
  readonly readinessChanged: () => void;
  readonly down: () => void;
}

const RECONNECT_DELAY = 500;
const MEND_DELAY = 50;
/**
 * Milliseconds that lost connections have to come to an end by themselves: a replay may wait for a client's lock for
 * hours.
 */
const QUIET_LIMIT = 500;
/** Databases that are opened at a time. */
export const OPENED_AT_ONCE = 4;

/**
 * Connects to the coordinated databases, and again when a connection is lost: then all is set up anew, or only that
 * database where it was idle. Where that is quickly done its user goes on after a pause (Mending); otherwise it is told
 * that PostgreSQL is down.
 */
export class Connector {
  readonly #options: LocalReplicaOptions;
  readonly #databases: DatabasesInUse;
  readonly #user: ConnectionUser;
  /** Keys of those that could not be connected to by themselves: the node does not go on without them once more. */
  readonly #failing = new Set<string>();
  /**
   * Those that are being connected to; meanwhile `#databases` has the lost ones for as long as that is to be mended.
   */
  #opening = new Map<string, DatabaseReplica>();
  #mending: Mending | undefined;
  /**
   * With their databases: what was released while connections were made anew, whose decoders may have met it already.
   */
  readonly #released = new Map<Gid, string>();
  /** Counts the times that everything was set up: what an earlier one still reports is out of date. */
  #generation = 0;
  #up = false;
  #problem: string | undefined;
  #lostBy: Error | undefined;
  #stopped = false;
  /** Committers at work since PostgreSQL was connected to. */
  #lanes = 1;

  constructor(options: LocalReplicaOptions, databases: DatabasesInUse, user: ConnectionUser) {
    this.#options = options;
    this.#databases = databases;
    this.#user = user;
  }

  start(): void {
    void this.#connect();
  }

  /** Makes no more connections; those that are there stay. */
  stop(): void {
    this.#stopped = true;
    this.#mending?.end();
  }

  get isUp(): boolean {
    return this.#up;
  }

  get isStopped(): boolean {
    return this.#stopped;
  }

  get generation(): number {
    return this.#generation;
  }

  get problem(): string | undefined {
    return this.#problem;
  }

  get mending(): Mending | undefined {
    return this.#mending;
  }

  get lanes(): number {
    return this.#lanes;
  }

  /** The changes of one of the node's own transactions are not needed any more. */
  release(gid: Gid, database: string): void {
    this.#databases.get(database)?.release(gid);
    if (!this.#up) this.#released.set(gid, database);
  }

  async #connect(): Promise<void> {
    let reported = '';
    while (!this.#stopped) {
      const generation = ++this.#generation;
      try {
        if (this.#mending !== undefined) await Promise.race([this.#user.becomesQuiet(), pause(QUIET_LIMIT)]);
        const later = await this.#openNeeded(generation);
        const found = await this.#user.findOut(this.#opening);
        this.mustBeCurrent(generation);
        if (found === undefined) {
          this.giveUp();
          await this.#openRest(later.splice(0), generation);
        }
        // Some may have been let go of meanwhile.
        const lost = later.filter(({ known }) => this.#databases.lastKnown(known.key) !== undefined);
        this.#databases.replace(this.#opening);
        this.#opening = new Map();
        for (const [gid, database] of this.#released) this.#databases.get(database)?.release(gid);
        this.#released.clear();
        this.#up = true;
        this.#problem = undefined;
        this.#failing.clear();
        this.#databases.lost.add(lost);
        this.#options.log.info('connected to the local PostgreSQL');
        this.#user.readinessChanged();
        if (found !== undefined) this.#endMending();
        this.#user.connected(found);
        return;
      } catch (error) {
        // Once one connection is lost the others are closed, and fail by that.
        const { message } = (generation === this.#generation ? undefined : this.#lostBy) ?? (error as Error);
        const level = error instanceof AwaitsCopy ? 'info' : 'warn';
        if (message !== reported) this.#options.log[level](`could not connect to the local PostgreSQL yet: ${message}`);
        reported = message;
        this.#problem = message;
        for (const database of this.#opening.values()) database.close();
        this.#opening = new Map();
        if (Mending.isHopeless(error)) this.giveUp();
        const delay = this.#mending === undefined ? RECONNECT_DELAY : MEND_DELAY;
        await new Promise((resolve) => setTimeout(resolve, delay));
      }
    }
  }

  /** Gives those that need not be there for the node to go on after lost connections. */
  async #openNeeded(generation: number): Promise<LostDatabase[]> {
    const [home, ...others] = await this.#options.databases();
    const { admission, order, log, database } = this.#options;
    // Whether this server is this node's is found out in the first one.
    const first = await DatabaseReplica.open({ ...this.#user.databaseOptions(home, generation), admission });
    this.#opening.set(home.key, first);
    const needed: KnownDatabase[] = [];
    const later: LostDatabase[] = [];
    for (const known of others) {
      const replica = this.#databases.lastKnown(known.key);
      if (replica === undefined || this.#failing.has(known.key) || this.#user.isBusy(replica)) needed.push(known);
      else later.push({ known, replica });
    }
    const opened = [first, ...(await this.#open(needed, generation))];
    // The number has to suit all of them.
    if (later.length === 0) this.#lanes = await chooseLanes(opened, { order, committers: database.committers, log });
    for (const one of opened) await one.openCommitters(this.#lanes);
    this.mustBeCurrent(generation);
    return later;
  }

  async #openRest(later: readonly LostDatabase[], generation: number): Promise<void> {
    const rest = later.map(({ known }) => known);
    for (const one of await this.#open(rest, generation)) await one.openCommitters(this.#lanes);
    this.mustBeCurrent(generation);
  }

  async #open(databases: readonly KnownDatabase[], generation: number): Promise<DatabaseReplica[]> {
    const left = [...databases];
    const opened: DatabaseReplica[] = [];
    const open = async (): Promise<void> => {
      for (let next = left.shift(); next !== undefined; next = left.shift()) {
        await this.#databases.lost.settled(next.key);
        const replica = await DatabaseReplica.open(this.#user.databaseOptions(next, generation));
        this.#opening.set(next.key, replica);
        opened.push(replica);
      }
    };
    const ends = await Promise.allSettled(Array.from({ length: OPENED_AT_ONCE }, open));
    const failed = ends.find((one) => one.status === 'rejected');
    if (failed !== undefined) throw failed.reason;
    return opened;
  }

  mustBeCurrent(generation: number): void {
    if (generation !== this.#generation || this.#stopped) throw new Error('connection lost while connecting');
  }

  /** `isLost`: a connection was, and nothing else is wrong. */
  onClosed(error: Error, generation: number, isLost = true): void {
    if (generation !== this.#generation || this.#stopped) return;
    this.#generation += 1;
    this.#lostBy = error;
    this.#problem = error.message;
    const what = isLost ? 'lost a connection to the local PostgreSQL' : 'the local PostgreSQL can no longer be used';
    this.#options.log.error(`${what}: ${error.message}`);
    const wasUp = this.#up;
    this.#up = false;
    for (const database of [...this.#databases.values(), ...this.#opening.values()]) database.close();
    if (!wasUp) return; // the connecting under way notices
    // What is decided from here on must not be sent to where the others may be lost.
    this.#user.stopCommits();
    if (isLost && !this.#user.isRecovering())
      this.#mending = new Mending(this.#user.commits.keys(), this.#options.mendingLimit, () => this.giveUp());
    else this.#user.down();
    setTimeout(() => void this.#connect(), this.#mending === undefined ? RECONNECT_DELAY : 0);
  }

  /** The connections could not be made anew in time, or something is missing. */
  giveUp(): void {
    if (this.#mending === undefined) return;
    this.#endMending();
    this.#user.down();
  }

  #endMending(): void {
    this.#mending?.end();
    this.#mending = undefined;
  }

  /**
   * Scripts end all sessions of a database before they drop it, the proxy's own among them. Where nothing was under way
   * in it, the other databases need not notice.
   */
  onDatabaseClosed(database: KnownDatabase, error: Error, generation: number): void {
    const { key } = database;
    const replica = this.#databases.get(key);
    const isOnlyThis =
      this.#up && generation === this.#generation && replica !== undefined && replica !== this.#databases.home;
    if (!isOnlyThis || this.#user.isBusy(replica)) return this.onClosed(error, generation);
    this.#options.log.warn({ database: database.name }, `reconnecting to a database: ${error.message}`);
    this.#databases.delete(key);
    this.#databases.lost.add([{ known: database, replica }]);
  }

  async connectAnew(database: KnownDatabase): Promise<void> {
    const { key } = database;
    const generation = this.#generation;
    try {
      await this.add(database);
    } catch (error) {
      // Whoever has taken it off the list is about to drop it.
      if (generation !== this.#generation || !this.#databases.lost.all.has(key)) return;
      this.#failing.add(key);
      this.onClosed(error as Error, generation);
      return;
    }
    this.#options.database.safetyChanged?.();
    this.#options.events.jobsChanged(key);
  }

  async add(database: KnownDatabase, created?: Created): Promise<void> {
    const generation = this.#generation;
    const isInUse = () => this.#up && generation === this.#generation;
    let isAdded = false;
    const options = this.#user.databaseOptions(database, generation);
    const replica = await DatabaseReplica.open({
      ...options,
      isNew: created !== undefined,
      isUnwanted: created?.isUnwanted,
      closed: (error) => {
        if (isAdded) options.closed(error);
      },
    });
    try {
      await replica.lanesAreReady();
      await replica.openCommitters(this.#lanes);
      if (!isInUse()) throw new Error('the connection to the local PostgreSQL was lost');
    } catch (error) {
      replica.close();
      throw error;
    }
    isAdded = true;
    for (const entry of this.#user.commits.values())
      if (entry.database === database.key) replica.onCommitting(entry.gid);
    this.#databases.set(database.key, replica);
    this.#user.readinessChanged();
  }
}

/** The ordinary state of a node that joins. */
export class AwaitsCopy extends Error {
  override readonly name = 'AwaitsCopy';

  constructor() {
    super("this PostgreSQL has never been part of the cluster, and will receive a copy of another node's data");
  }
}
