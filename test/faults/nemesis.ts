import { processInfo, sendSignal } from '../../src/cli/dev/processes.ts';
import { Rng } from '../sim/rng.ts';
import type { TestCluster } from '../support/cluster.ts';
import { openClient } from '../support/clients.ts';

/** A fault that `begin` injects and `end` undoes. `nodes` lists the nodes that may be unable to write meanwhile. */
export interface Fault {
  readonly kind: string;
  readonly nodes: readonly number[];
  begin(): Promise<unknown>;
  end(): Promise<unknown>;
}

const WHATS = ['proxy', 'postgres', 'both'] as const;
/** The application names of the backends to kill. The empty name selects a client's backend. */
const BACKENDS = ['pgmm decoder', 'pgmm apply', 'pgmm committer', 'pgmm watch', ''];

/** Chooses faults at random. Every fault spares a majority, except for an occasional crash of all nodes at once. */
export class Nemesis {
  readonly #cluster: TestCluster;
  readonly #rng: Rng;
  #backendsKilled = 0;

  constructor(cluster: TestCluster, rng: Rng) {
    this.#cluster = cluster;
    this.#rng = rng;
  }

  draw(): Fault {
    const node = 1 + this.#rng.below(this.#cluster.nodes);
    const what = this.#rng.pick(WHATS);
    switch (this.#rng.below(8)) {
      case 0:
      case 1:
        return this.kill(node, what);
      case 2:
        return this.#killBackend(node, this.#rng.pick(BACKENDS));
      case 3:
        return this.#pause(node, what);
      case 4:
        return this.#partition('cut off', [node], []);
      case 5:
        return this.#partition(this.#rng.below(2) === 0 ? 'deaf' : 'mute', [node], ['--one-way']);
      case 6:
        return this.#flap(node);
      default:
        return this.#killAll(what);
    }
  }

  /** Returns one fault of each kind that leaves all nodes running and connected to a majority. */
  impairments(): Fault[] {
    const [one, two, three] = this.#rng.shuffle(this.#nodes());
    const fault = (kind: string, nodes: number[], command: string): Fault => ({
      kind,
      nodes,
      begin: () => this.#cluster.dev(...command.split(' ')),
      end: () => this.#cluster.dev('heal'),
    });
    return [
      fault('slow node', [one], `slow ${one} 3`),
      fault('cut link', [two, three], `partition ${two} ${three}`),
      fault('slow network', [two], `delay ${two} 300`),
      fault('slow PostgreSQL', [three], `slow ${three} 1 postgres`),
    ];
  }

  kill(node: number, what: (typeof WHATS)[number]): Fault {
    return {
      kind: `kill ${what}`,
      nodes: [node],
      begin: () => this.#cluster.dev('kill', String(node), what),
      end: () => this.#cluster.dev('start', String(node), what),
    };
  }

  #killAll(what: (typeof WHATS)[number]): Fault {
    const nodes = this.#nodes();
    const each = (command: string) => Promise.all(nodes.map((node) => this.#cluster.dev(command, String(node), what)));
    return { kind: `kill every ${what}`, nodes, begin: () => each('kill'), end: () => each('start') };
  }

  #pause(node: number, what: (typeof WHATS)[number]): Fault {
    return {
      kind: `pause ${what}`,
      nodes: [node],
      begin: () => this.#cluster.dev('pause', String(node), what),
      end: () => this.#cluster.dev('resume', String(node), what),
    };
  }

  /** Kills one backend with SIGKILL. PostgreSQL then terminates all other backends and runs crash recovery. */
  #killBackend(node: number, name: string): Fault {
    const turn = this.#backendsKilled++;
    return {
      kind: `kill backend ${name === '' ? 'of a client' : name}`,
      nodes: [node],
      begin: async () => {
        const client = await openClient(this.#cluster.node(node).postgresUri, { mayBeLost: true });
        const { rows } = await client.query<{ pid: number }>(
          `SELECT pid FROM pg_stat_activity WHERE application_name = $1 AND pid <> pg_backend_pid()
           AND backend_type IN ('client backend', 'walsender') ORDER BY backend_start`,
          [name],
        );
        // A backend may have ended since the query.
        const alive = rows.flatMap(({ pid }) => processInfo(pid) ?? []);
        if (alive.length > 0) sendSignal(alive[turn % alive.length], 'SIGKILL');
        await client.end().catch(() => undefined);
      },
      end: () => Promise.resolve(),
    };
  }

  #partition(kind: string, nodes: readonly number[], options: readonly string[]): Fault {
    const others = this.#nodes().filter((node) => !nodes.includes(node));
    const groups = [nodes.join(','), others.join(',')];
    return {
      kind,
      nodes,
      begin: () => this.#cluster.dev('partition', ...(kind === 'deaf' ? groups.reverse() : groups), ...options),
      end: () => this.#cluster.dev('heal'),
    };
  }

  #flap(node: number): Fault {
    const cut = this.#partition('flapping', [node], []);
    // Flapping has its own generator: the number of flaps depends on the machine's speed, and must not change the later
    // faults.
    const rng = new Rng(this.#rng.below(2 ** 31));
    let flapping: Promise<void> = Promise.resolve();
    let stopped = false;
    const flap = async () => {
      while (!stopped) {
        await cut.begin();
        await later(100 + rng.below(600));
        await cut.end();
        await later(100 + rng.below(600));
      }
    };
    return {
      ...cut,
      begin: () => {
        flapping = flap();
        return Promise.resolve();
      },
      end: async () => {
        stopped = true;
        await flapping;
      },
    };
  }

  #nodes(): number[] {
    return Array.from({ length: this.#cluster.nodes }, (_, i) => i + 1);
  }
}

export const later = (milliseconds: number): Promise<void> =>
  new Promise((resolve) => setTimeout(resolve, milliseconds));
