import type pg from 'pg';
import { runOrder, stepsOf, type Seat, type SessionEnd } from './run-order.ts';
import type { Level, Scenario } from './scenario.ts';
import { openClient } from '../../support/clients.ts';

/** The result of one run of a scenario. */
export interface Outcome {
  readonly ends: readonly SessionEnd[];
  /** The final state of each node. All must be equal. */
  readonly states: readonly string[];
  readonly waited: boolean;
}

const SCHEMA = 'scenario';
/** The maximum number of sessions in a scenario. They are assigned to the nodes round-robin. */
const MOST_SESSIONS = 4;

/** One server, or the nodes of a cluster, with a client for each session of a scenario. */
export class Target {
  readonly #seats: readonly Seat[];
  /** One client on each node, whose strict reads wait for all decided commits. */
  readonly #readers: readonly pg.Client[];
  readonly #admin: pg.Client;
  readonly #clients: readonly pg.Client[];

  private constructor(seats: readonly Seat[], readers: readonly pg.Client[], admin: pg.Client) {
    this.#seats = seats;
    this.#readers = readers;
    this.#admin = admin;
    this.#clients = [...seats.flatMap(({ client, observer }) => [client, observer]), ...readers, admin];
  }

  /** Each of `nodes` has the URI that applications use, and the URI of its PostgreSQL server. */
  static async connect(nodes: readonly { uri: string; postgresUri: string }[]): Promise<Target> {
    const isCluster = nodes.length > 1;
    const seats = await Promise.all(
      Array.from({ length: MOST_SESSIONS }, async (_, i) => {
        const { uri, postgresUri } = nodes[i % nodes.length];
        const client = await open(uri);
        const { rows } = await client.query<{ pid: number }>('SELECT pg_backend_pid() AS pid');
        return { client, pid: rows[0].pid, observer: await open(postgresUri) };
      }),
    );
    const readers = await Promise.all(nodes.map(({ uri }) => open(uri)));
    const admin = await open(nodes[0].uri);
    if (isCluster) {
      for (const reader of readers) await reader.query("SET multimaster.read_level = 'strict'");
      await admin.query('SET synchronous_commit = remote_apply');
    }
    return new Target(seats, readers, admin);
  }

  async prepare(scenario: Scenario): Promise<void> {
    const tables = [`DROP SCHEMA IF EXISTS ${SCHEMA} CASCADE`, `CREATE SCHEMA ${SCHEMA}`, ...scenario.tables];
    await this.#admin.query(tables.join('; '));
  }

  /** Restores the initial rows, and runs one interleaving. */
  async run(scenario: Scenario, level: Level, order: readonly number[]): Promise<Outcome> {
    if (scenario.changesSchema === true) await this.prepare(scenario);
    await this.#admin.query(scenario.rows);
    const { ends, waited } = await runOrder(this.#seats, scenario.sessions, level, order);
    const states = await Promise.all(this.#readers.map((reader) => read(reader, scenario.state)));
    return { ends, states, waited };
  }

  async end(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.end()));
  }
}

async function open(connectionString: string): Promise<pg.Client> {
  const client = await openClient(connectionString);
  await client.query(`SET search_path = ${SCHEMA}`);
  return client;
}

async function read(client: pg.Client, sql: string): Promise<string> {
  const { rows } = await client.query<unknown[]>({ text: sql, rowMode: 'array' });
  return JSON.stringify(rows);
}

export function stepCounts({ sessions }: Scenario): number[] {
  return sessions.map(stepsOf);
}
