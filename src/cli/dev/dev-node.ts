import pLimit from 'p-limit';
import type { NodeStatus, Component } from './control.ts';
import { DevError } from './dev-error.ts';
import type { PostgresServer } from './postgres-server.ts';
import type { ProxyProcess } from './proxy-process.ts';
import type { Service } from './service.ts';

export type NodeCommand = 'kill' | 'stop' | 'start' | 'pause' | 'resume';

/** For each command, `from` lists the process states that allow it, and `past` is the verb of its success message. */
const COMMANDS = {
  kill: { from: ['running', 'paused'], past: 'killed' },
  stop: { from: ['running', 'paused'], past: 'stopped' },
  start: { from: ['stopped'], past: 'started' },
  pause: { from: ['running'], past: 'paused' },
  resume: { from: ['paused'], past: 'resumed' },
} as const;

/** The timeout is long because a start can include crash recovery and catch-up. */
const START_TIMEOUT_MS = 120_000;

export interface NodeAddresses {
  readonly uri: string | null;
  readonly metrics: string;
}

/** One node of the playground: a PostgreSQL server and its proxy, or only a proxy in the case of a witness. */
export class DevNode {
  readonly id: number;
  readonly postgres: PostgresServer | undefined;
  readonly proxy: ProxyProcess;
  readonly addresses: NodeAddresses;
  readonly #queue = pLimit(1);

  constructor(id: number, postgres: PostgresServer | undefined, proxy: ProxyProcess, addresses: NodeAddresses) {
    this.id = id;
    this.postgres = postgres;
    this.proxy = proxy;
    this.addresses = addresses;
  }

  status(): Omit<NodeStatus, 'isFollower'> {
    const { id, addresses, postgres, proxy } = this;
    const server = { postgresPort: postgres?.port ?? null, postgres: postgres?.state ?? null };
    return { id, ...addresses, ...server, proxy: proxy.state };
  }

  /**
   * Runs a command, and returns a message that describes the result. Commands for the same node run one at a time;
   * commands for different nodes run concurrently.
   */
  async run(command: NodeCommand, what: Component, signal: AbortSignal): Promise<string> {
    return await this.#queue(() => this.#run(command, what, signal));
  }

  async throttle(percent: number, what: Component): Promise<string> {
    await this.idle();
    const services = this.#services(what);
    for (const service of services) service.throttle(percent);
    return `${services.map(({ name }) => name).join(' and ')} can run for ${percent}% of the time`;
  }

  unthrottle(): void {
    for (const service of this.#services('both')) service.unthrottle();
  }

  /** Resolves when all commands that are queued so far have finished. */
  async idle(): Promise<void> {
    await this.#queue(() => undefined);
  }

  async #run(command: NodeCommand, what: Component, signal: AbortSignal): Promise<string> {
    const named = this.#services(what);
    const { from, past } = COMMANDS[command];
    const eligible = named.filter((service) => (from as readonly string[]).includes(service.state));
    if (eligible.length === 0) {
      throw new DevError(
        `cannot ${command}: ${named.map((service) => `${service.name} is ${service.state}`).join(', ')}`,
      );
    }
    signal.throwIfAborted();
    if (command === 'start') for (const service of eligible) await service.start(START_TIMEOUT_MS, signal);
    else if (command === 'stop') for (const service of eligible.toReversed()) await service.stop();
    // Signal the proxy and PostgreSQL at the same time, to imitate a failure of their whole machine.
    else await Promise.all(eligible.map((service) => service[command]()));
    return `${past} ${eligible.map((service) => service.name).join(' and ')}`;
  }

  /** Returns the selected services in the order in which they must start. */
  #services(what: Component): Service[] {
    switch (what) {
      case 'proxy':
        return [this.proxy];
      case 'postgres':
        if (this.postgres === undefined) throw new DevError(`node ${this.id} is a witness: it has no PostgreSQL`);
        return [this.postgres];
      case 'both':
        return this.postgres === undefined ? [this.proxy] : [this.postgres, this.proxy];
    }
  }
}
