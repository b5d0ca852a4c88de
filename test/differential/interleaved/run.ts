import { setTimeout as sleep } from 'node:timers/promises';
import type { Client, Database } from './database.ts';
import { FOLLOWER, requestOf, type Pair } from './pair.ts';

/** An answered statement. The times count the events of its run. */
export interface Call {
  readonly sentAt: number;
  readonly answeredAt: number;
  /** The rows and command tags, or `error` with the SQLSTATE. */
  readonly result: string;
  /** The SQLSTATE and the message. */
  readonly error: string | undefined;
}

/** The calls of each transaction, up to its first error. */
export type History = readonly (readonly Call[])[];

/** Says when an unanswered statement counts as waiting, so that the other transaction continues. */
export interface WaitTest {
  /** The duration of the setup shows how slow the machine is at present. */
  readonly afterMs: (setupMs: number) => number;
  readonly confirm?: (clients: readonly Client[]) => Promise<boolean>;
}

/** A backend reads its invalidation messages when it takes a lock that it does not hold yet. */
const REFRESH_CACHES = 'SAVEPOINT caches; LOCK pg_am IN ACCESS SHARE MODE; ROLLBACK TO caches; RELEASE caches';

let lastRun = 0;

/** One execution of a pair, on a cluster or on one server. */
export class Run {
  /** Replaces `@` in names. */
  readonly prefix = `run${++lastRun}_`;
  readonly history: Call[][];
  readonly #pair: Pair;
  readonly #clients: Client[] = [];
  readonly #pending = new Map<number, Promise<void>>();
  #clock = 0;
  #setupMs = 0;
  #failure: Error | undefined;

  constructor(pair: Pair) {
    this.#pair = pair;
    this.history = pair.transactions.map(() => []);
  }

  /** Takes the steps in order, but postpones those of a transaction that waits. Rejects if an answer never comes. */
  async play(database: Database, nodes: readonly number[], waits: WaitTest): Promise<void> {
    await this.#prepare(database, nodes);
    const steps = [...this.#pair.order];
    const isReady = (index: number): boolean =>
      index === FOLLOWER ? this.#pending.size === 0 : !this.#pending.has(index);
    while (steps.length > 0 || this.#pending.size > 0) {
      const at = steps.findIndex(isReady);
      if (at < 0) await Promise.race(this.#pending.values());
      else this.#start(steps.splice(at, 1)[0]);
      const next = steps.find(isReady);
      if (this.#pair.isRace !== true || next === undefined || this.#nextStatement(next) !== 'COMMIT')
        await this.#settle(waits);
      if (this.#failure !== undefined) throw this.#failure;
    }
    database.release();
  }

  async #prepare(database: Database, nodes: readonly number[]): Promise<void> {
    for (const { place } of this.#pair.transactions) {
      const client = await database.take(nodes[place % nodes.length], this.#pair.asSuperuser === true);
      await client.session.rows(this.#named('SET search_path = @front, @s; SET multimaster.write_lease TO DEFAULT'));
      this.#clients.push(client);
    }
    const began = performance.now();
    await this.#clients[0].session.rows(this.#named(this.#pair.setup));
    this.#setupMs = performance.now() - began;
    for (const [index, { withoutLease }] of this.#pair.transactions.entries())
      if (withoutLease === true) await this.#clients[index].session.rows('SET multimaster.write_lease = off');
  }

  #named(sql: string): string {
    return sql.replaceAll('@', this.prefix);
  }

  #nextStatement(index: number): string | undefined {
    const calls = this.history[index];
    return calls.at(-1)?.error === undefined ? this.#pair.transactions[index].statements.at(calls.length) : undefined;
  }

  #start(index: number): void {
    const sql = this.#nextStatement(index);
    if (sql === undefined) return;
    const call = this.#call(index, sql).catch((cause: unknown) => {
      this.#failure ??= new Error(`got no answer to ${sql}`, { cause });
    });
    this.#pending.set(
      index,
      call.finally(() => this.#pending.delete(index)),
    );
  }

  async #call(index: number, sql: string): Promise<void> {
    const [transaction, { session }, calls] = [
      this.#pair.transactions[index],
      this.#clients[index],
      this.history[index],
    ];
    const sentAt = this.#clock++;
    if (calls.length === 0 && transaction.begin !== undefined) await session.rows(transaction.begin);
    if (calls.length > 0 && this.#pair.refreshesCaches === true) await session.rows(REFRESH_CACHES);
    const { lines, errors } = await session.send(requestOf(transaction, this.#named(sql)));
    const error = errors.at(0)?.replaceAll(this.prefix, '@');
    if (error !== undefined && session.status !== 'I') await session.rows('ROLLBACK');
    const result = error === undefined ? lines.slice(0, -1).join(', ') : `error ${error.slice(0, 5)}`;
    calls.push({ sentAt, answeredAt: this.#clock++, result, error });
  }

  async #settle({ afterMs, confirm }: WaitTest): Promise<void> {
    while (this.#pending.size > 0) {
      await Promise.race([
        Promise.all(this.#pending.values()),
        sleep(afterMs(this.#setupMs), undefined, { ref: false }),
      ]);
      const clients = [...this.#pending.keys()].map((index) => this.#clients[index]);
      if (clients.length === 0 || confirm === undefined || (await confirm(clients))) return;
    }
  }
}
