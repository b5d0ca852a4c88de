import { periodically } from '../runtime/periodic.ts';

/** A part of the program that has to be started, stopped, or both. */
export interface Service {
  start?(): unknown;
  stop?(): unknown;
}

/** A list of services that are started in the order in which they were added, and stopped in reverse order. */
export class Services {
  readonly #services: Service[] = [];

  add(service: Service): void {
    this.#services.push(service);
  }

  /** Adds a service that calls a function every `interval` milliseconds. */
  every(interval: number, callback: () => void): void {
    let stop: (() => void) | undefined;
    this.add({ start: () => (stop = periodically(interval, callback)), stop: () => stop?.() });
  }

  async start(): Promise<void> {
    for (const service of this.#services) await service.start?.();
  }

  async stop(): Promise<void> {
    for (const service of this.#services.toReversed()) await service.stop?.();
  }
}
