import type { ControlClient } from '../../postgres/control-client.ts';
import { FailureLog } from '../../runtime/failure-log.ts';
import type { Logger } from '../../runtime/log.ts';
import { inChunks } from './server-sequences.ts';

const ALL = 'SELECT seqrelid AS oid FROM pg_catalog.pg_sequence';
const FOLLOW = 'SELECT oid FROM pg_catalog.unnest($1::pg_catalog.oid[]) oid WHERE NOT multimaster.try_to_follow(oid)';

/** Milliseconds after which a sequence that was locked is tried again. */
const RETRY_DELAY = 500;

interface Options {
  /** Returns a connection for short queries, or undefined if the database is not open. */
  readonly control: (database: string) => Pick<ControlClient, 'ask'> | undefined;
  /** Whether the follower has caught up, and so has committed the transactions that it has found prepared. */
  readonly isCurrent: () => boolean;
  readonly log: Logger;
}

/**
 * Moves a follower's sequences to the reservations that it has not replayed: those that came with a copy, and those
 * from its time as a member. Each later reservation moves its sequence itself (catalog/sql/sequences/following.sql).
 */
export class FollowerPositions {
  readonly #options: Options;
  readonly #failures: FailureLog;
  /** For each database, the sequences that remain to be moved. */
  readonly #due = new Map<string, { readonly oids?: readonly number[] }>();
  #notBefore = 0;

  constructor(options: Options) {
    this.#options = options;
    this.#failures = new FailureLog(options.log, 'could not move the sequences to their reservations; retrying');
  }

  /** Called for each database when the proxy has connected to its server. */
  add(database: string): void {
    this.#due.set(database, {});
  }

  forgetDatabase(database: string): void {
    this.#due.delete(database);
  }

  /** Call this often. */
  poll(): void {
    if (this.#due.size === 0 || performance.now() < this.#notBefore || !this.#options.isCurrent()) return;
    this.#notBefore = Infinity;
    const moves = Array.from(this.#due.keys(), (database) =>
      this.#move(database).catch((error: unknown) => {
        this.add(database);
        this.#failures.add(error, { database });
      }),
    );
    void Promise.all(moves).then(() => (this.#notBefore = performance.now() + RETRY_DELAY));
  }

  async #move(database: string): Promise<void> {
    const [client, due] = [this.#options.control(database), this.#due.get(database)];
    if (client === undefined) return;
    const ask = async (sql: string, values?: unknown[]): Promise<number[]> =>
      (await client.ask<{ oid: number }>(sql, values)).rows.map(({ oid }) => oid);
    const locked: number[] = [];
    for (const chunk of inChunks(due?.oids ?? (await ask(ALL)))) locked.push(...(await ask(FOLLOW, [chunk])));
    if (this.#due.get(database) !== due) return;
    if (locked.length === 0) this.#due.delete(database);
    else this.#due.set(database, { oids: locked });
  }
}
