import { periodically } from '../runtime/periodic.ts';

/** A part of the program that has to be started, stopped, or both. */
export interface Service {
  start?(): unknown;
  stop?(): unknown;
}

/** Started in the order in which they were added, and stopped in the reverse one. */
export class Services {
  readonly #services: Service[] = [];

  add(service: Service): void {
    this.#services.push(service);
  }

  /** Milliseconds between two calls. */
  every(interval: number, act: () => void): void {
    let stop: (() => void) | undefined;
    this.add({ start: () => (stop = periodically(interval, act)), stop: () => stop?.() });
  }

  async start(): Promise<void> {
    for (const service of this.#services) await service.start?.();
  }

  async stop(): Promise<void> {
    for (const service of this.#services.toReversed()) await service.stop?.();
  }
}
