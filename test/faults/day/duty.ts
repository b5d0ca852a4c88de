import pg from 'pg';
import type { Rng } from '../../sim/rng.ts';
import { later } from '../nemesis.ts';

/** A task that an application or operator repeats throughout the simulated day. */
export interface Duty {
  readonly name: string;
  /** Milliseconds between two rounds, on average. */
  readonly pause: number;
  /**
   * The SQLSTATEs that this duty could also get on a single server, because other duties create and drop objects that
   * it uses.
   */
  readonly allowed?: readonly string[];
  /** Runs the duty once on the given node. Connections from `at.connect` are closed afterwards. */
  readonly round: (at: At) => Promise<void>;
}

interface At {
  readonly node: number;
  readonly rng: Rng;
  /** Opens a connection to this round's node. `to` selects another node or database. */
  readonly connect: (to?: { node?: number; database?: string }) => Promise<pg.Client>;
}

/**
 * The errors that every duty tolerates: a lost conflict, a deadlock, and a lost session, because the test terminates
 * backends.
 */
const MAY_HAPPEN = /^(?:40001|40P01|57P01|08...|connection)$/;

/** Repeats one duty on one node after another until it is stopped, and records the errors. */
export class Worker {
  readonly duty: Duty;
  rounds = 0;
  /** The unexpected errors, each with its SQLSTATE and message. */
  readonly wrong = new Set<string>();
  readonly failures = new Map<string, number>();
  longest = 0;
  #begun: number | undefined;
  /** The number of completed rounds at which the worker stops. */
  #last = Infinity;
  #done: Promise<void> = Promise.resolve();
  readonly #rng: Rng;
  readonly #uri: (node: number) => string;
  readonly #nodes: number;

  constructor(duty: Duty, { rng, nodes, uri }: { rng: Rng; nodes: number; uri: (node: number) => string }) {
    this.duty = duty;
    this.#rng = rng;
    this.#nodes = nodes;
    this.#uri = uri;
  }

  start(): void {
    this.#done = this.#run();
  }

  /** The time since the current round began, in milliseconds. */
  get busyFor(): number {
    return this.#begun === undefined ? 0 : performance.now() - this.#begun;
  }

  async #run(): Promise<void> {
    for (let turn = this.#rng.below(this.#nodes); this.rounds < this.#last; turn++) {
      this.#begun = performance.now();
      await this.#round(1 + (turn % this.#nodes));
      this.longest = Math.max(this.longest, this.busyFor);
      this.#begun = undefined;
      await later(this.#rng.between(0, 2 * this.duty.pause));
    }
  }

  async #round(node: number): Promise<void> {
    const clients: pg.Client[] = [];
    const connect: At['connect'] = async (to = {}) => {
      const uri = new URL(this.#uri(to.node ?? node));
      if (to.database !== undefined) uri.pathname = `/${to.database}`;
      const client = new pg.Client({ connectionString: uri.href, application_name: this.duty.name });
      client.on('error', () => undefined);
      clients.push(client);
      await client.connect();
      return client;
    };
    try {
      await this.duty.round({ node, rng: this.#rng, connect });
      this.rounds += 1;
    } catch (error) {
      const code = codeOf(error);
      this.failures.set(code, (this.failures.get(code) ?? 0) + 1);
      if (!MAY_HAPPEN.test(code) && this.duty.allowed?.includes(code) !== true)
        this.wrong.add(`${this.duty.name} on node ${node}: ${code} ${describe(error)}`);
    } finally {
      for (const client of clients) client.end().catch(() => undefined);
    }
  }

  /**
   * Stops after the current round. With `once`, waits for one more successful round, which shows that an interrupted
   * duty has recovered.
   */
  async stop({ once }: { readonly once: boolean }): Promise<void> {
    this.#last = once ? this.rounds + 1 : 0;
    await this.#done;
  }
}

/** An error's SQLSTATE; `connection` where the connection broke without one. */
function codeOf(error: unknown): string {
  const { message, code = '?' } = error as NodeJS.ErrnoException;
  const isBroken = /^(?:Connection terminated|Client (?:was closed|has encountered))/.test(message);
  return isBroken || code === 'ECONNRESET' || code === 'EPIPE' ? 'connection' : code;
}

function describe(error: unknown): string {
  const { message, detail } = error as pg.DatabaseError;
  return detail === undefined ? message : `${message} (${detail})`;
}
