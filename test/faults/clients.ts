import pg from 'pg';
import type { Rng } from '../sim/rng.ts';
import { pace } from '../support/pace.ts';
import { isUnknown, perform, TOTAL, type Answer, type Operation } from './operations.ts';

const KINDS = ['transfer', 'append', 'insert'] as const;
/** Milliseconds between connection attempts, so that the clients of a stopped node do not busy-loop. */
const RECONNECT = 50;

/** The node to which a client or reader connects. */
interface Target {
  readonly node: number;
  /** Returns the node's current URI. Called for every connection attempt. */
  readonly uri: () => string;
}

/** Runs random operations over one connection, and connects again when it breaks. */
export class FaultClient {
  readonly #target: Target;
  readonly #rng: Rng;
  readonly #next: () => number;
  readonly operations: Operation[] = [];
  /** Monotonic times of acknowledgements. */
  readonly acknowledged: number[] = [];
  /** The number of failures, by SQLSTATE. */
  readonly failures = new Map<string, number>();
  #client: pg.Client | undefined;
  #stopped = false;
  #done: Promise<void> = Promise.resolve();

  constructor(target: Target, rng: Rng, next: () => number) {
    this.#target = target;
    this.#rng = rng;
    this.#next = next;
  }

  get node(): number {
    return this.#target.node;
  }

  start(): void {
    this.#done = this.#run();
  }

  async #run(): Promise<void> {
    while (!this.#stopped) {
      const client = await this.#connected();
      if (client === undefined) continue;
      const kind = this.#rng.pick(KINDS);
      const operation: Operation = { id: this.#next(), kind, node: this.#target.node, answer: 'unknown' };
      this.operations.push(operation);
      operation.answer = await this.#attempt(client, operation);
      await pace();
    }
  }

  async #attempt(client: pg.Client, operation: Operation): Promise<Answer> {
    try {
      await perform(client, operation, this.#rng);
      this.acknowledged.push(performance.now());
      return 'committed';
    } catch (error) {
      const code = error instanceof pg.DatabaseError ? (error.code ?? '?') : 'connection';
      operation.error = `${code} ${(error as Error).message}`;
      this.failures.set(code, (this.failures.get(code) ?? 0) + 1);
      // A node that cannot write refuses at once. Retrying without a pause would take CPU time from the other nodes.
      if (code === '57P03') await pause(RECONNECT);
      // The failed transaction must not stay open: roll it back, or else close the connection.
      const usable = error instanceof pg.DatabaseError && (await client.query('ROLLBACK').then(yes, no));
      if (!usable) this.#drop();
      return isUnknown(error) ? 'unknown' : 'failed';
    }
  }

  async #connected(): Promise<pg.Client | undefined> {
    if (this.#client !== undefined) return this.#client;
    this.#client = await connect(this.#target.uri());
    return this.#client;
  }

  #drop(): void {
    this.#client?.end().catch(() => undefined);
    this.#client = undefined;
  }

  /** Stops after the operation in progress, which must not take longer than any fault. */
  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#done;
    this.#drop();
  }
}

/** Repeatedly reads the sum of all accounts on one node. Every snapshot must show the same total. */
export class FaultReader {
  readonly #target: Target;
  reads = 0;
  readonly wrong: string[] = [];
  #stopped = false;
  #done: Promise<void> = Promise.resolve();

  constructor(target: Target) {
    this.#target = target;
  }

  start(): void {
    this.#done = this.#run();
  }

  async #run(): Promise<void> {
    let client: pg.Client | undefined;
    while (!this.#stopped) {
      client ??= await connect(this.#target.uri());
      if (client === undefined) continue;
      try {
        const { rows } = await client.query<{ sum: string }>('SELECT sum(balance) FROM account');
        this.reads += 1;
        if (Number(rows[0].sum) !== TOTAL) this.wrong.push(`node ${this.#target.node} showed a sum of ${rows[0].sum}`);
        await pause(RECONNECT);
      } catch {
        // Reads may fail while a node is down. Only a wrong sum is a test failure.
        client.end().catch(() => undefined);
        client = undefined;
      }
    }
    await client?.end().catch(() => undefined);
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#done;
  }
}

async function connect(uri: string): Promise<pg.Client | undefined> {
  const client = new pg.Client({ connectionString: uri, connectionTimeoutMillis: 5000 });
  client.on('error', () => undefined);
  try {
    await client.connect();
    return client;
  } catch {
    client.end().catch(() => undefined);
    await pause(RECONNECT);
    return undefined;
  }
}

const yes = () => true;
const no = () => false;
const pause = (milliseconds: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, milliseconds));
