import { setTimeout as sleep } from 'node:timers/promises';
import { Session, type Target } from '../../consistency/session.ts';

export const BUSY_DATABASE = 'busy';
export const BUSY_SCHEMA = 'CREATE TABLE visits AS SELECT node, 0 AS n FROM generate_series(1, 3) node';
const PAUSE_MS = 250;

const times = (length: number, sql: (i: number) => string): string =>
  Array.from({ length }, (_, i) => sql(i)).join(';');

/** Consumes multixact IDs: each subtransaction updates a row that its parent transaction has locked. */
const writes = (node: number): string =>
  times(
    5,
    () => `SELECT FROM visits WHERE node = ${node} FOR SHARE;
      SAVEPOINT s; UPDATE visits SET n = n + 1 WHERE node = ${node}; RELEASE s`,
  );

const temporaryTables = (count: number): string =>
  times(count, (i) => `CREATE TEMP TABLE t${i} (id serial PRIMARY KEY, s text UNIQUE); DROP TABLE t${i}`);

const schemaChanges = (node: number): string =>
  `DROP TABLE IF EXISTS report${node}; CREATE TABLE report${node} (id int PRIMARY KEY, s text)`;

/** Another application on the same servers. It writes, uses temporary tables and changes its schema on every node. */
export class BusyDatabase {
  readonly sessions: readonly Session[];
  readonly #target: Target;
  readonly #running: Promise<void>;
  #isStopped = false;

  constructor(target: Target) {
    this.#target = target;
    this.sessions = target.uris().map((_, i) => this.#session(i + 1));
    this.#running = this.#run();
  }

  /** Sends so many invalidation messages that this database's decoder streams the open transactions of all others. */
  async burst(node: number): Promise<void> {
    const session = this.#session(node);
    for (let i = 0; i < 4; i++) await session.transact((client) => client.query(temporaryTables(10)));
    await session.end();
    // Add the failures to `sessions`, where tests check them.
    const { failures } = this.sessions[node - 1];
    for (const [code, count] of Object.entries(session.failures)) failures[code] = (failures[code] ?? 0) + count;
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
  }

  #session(node: number): Session {
    return new Session(this.#target, { node, level: 'READ COMMITTED', remoteApply: false });
  }

  async #run(): Promise<void> {
    const turns = [writes, () => temporaryTables(3), writes, writes, schemaChanges];
    for (let turn = 0; !this.#isStopped; turn++) {
      const session = this.sessions[turn % this.sessions.length];
      await session.transact((client) => client.query(turns[turn % turns.length](session.node)));
      await sleep(PAUSE_MS);
    }
    await Promise.all(this.sessions.map((session) => session.end()));
  }
}
