import type { Latencies, Resource } from './report.ts';
import { Samples } from './samples.ts';

/** The network needs no check, because heartbeats measure it. */
export type CheckedResource = Exclude<Resource, 'network'>;

/** Runs a trivial operation on the resource. The event `checked` must follow. */
export interface CheckEffect {
  readonly type: 'check';
  readonly resource: CheckedResource;
}

export interface CheckedEvent {
  readonly type: 'checked';
  readonly resource: CheckedResource;
  /** Undefined if the operation has failed. */
  readonly latency: number | undefined;
  /** See `HealthReport.allowance`. */
  readonly allowance: number;
}

/** The checks per `heartbeat.timeout`: of all resources while a node asks for them, and otherwise of PostgreSQL. */
const FREQUENT = 10;
const RARE = 2;

/** Schedules the checks of this node's resources, and keeps their results. */
export class Checks {
  #timeout: number;
  readonly #emit: (effect: CheckEffect) => void;
  readonly #samples = new Map<CheckedResource, Samples>();
  /** The start times of the checks in progress. */
  readonly #running = new Map<CheckedResource, number>();
  #startedAt = -Infinity;
  #checksAll = false;
  #allowance = 0;

  constructor(heartbeatTimeout: number, emit: (effect: CheckEffect) => void) {
    this.#timeout = heartbeatTimeout;
    this.#emit = emit;
  }

  retime(heartbeatTimeout: number): void {
    this.#timeout = heartbeatTimeout;
  }

  get allowance(): number {
    return this.#allowance;
  }

  /** A check in progress counts with its age, so that a resource that never answers is slow too. */
  latencies(now: number): Latencies {
    const of = (resource: CheckedResource): number | undefined => {
      const [median, since] = [this.#samples.get(resource)?.median, this.#running.get(resource)];
      return since === undefined ? median : Math.max(median ?? 0, now - since);
    };
    // The processor's check sleeps, so its age is no latency.
    const processor = this.#samples.get('processor')?.median;
    return { processor, postgres: of('postgres'), wal: of('wal'), data_dir: of('data_dir') };
  }

  tick(now: number, checksAll: boolean): void {
    this.#checksAll = checksAll;
    if (now - this.#startedAt < this.#timeout / (checksAll ? FREQUENT : RARE)) return;
    this.#startedAt = now;
    // The two checks of PostgreSQL share a connection.
    if (!this.#running.has('wal')) this.#start('postgres', now);
    if (!checksAll) return;
    this.#start('processor', now);
    this.#start('data_dir', now);
  }

  onChecked({ resource, latency, allowance }: CheckedEvent, now: number): void {
    this.#running.delete(resource);
    this.#allowance = allowance;
    if (resource === 'postgres' && this.#checksAll) this.#start('wal', now);
    if (latency === undefined) return void this.#samples.delete(resource);
    const samples = this.#samples.get(resource) ?? new Samples();
    this.#samples.set(resource, samples);
    samples.add(latency);
  }

  #start(resource: CheckedResource, now: number): void {
    if (this.#running.has(resource)) return;
    this.#running.set(resource, now);
    this.#emit({ type: 'check', resource });
  }
}
