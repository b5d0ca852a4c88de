import { periodically } from '../../runtime/periodic.ts';

/**
 * Milliseconds between the scans of a database. IDLE_INTERVAL applies after a scan that found nothing. The scans
 * continue, because the replay of an old statement can still add an interleaved sequence.
 */
const INTERVAL = 1000;
const IDLE_INTERVAL = 60_000;

interface ScanOptions {
  /** Returns the keys of the databases. */
  readonly databases: () => readonly string[];
  /** Whether the database was created through a proxy. Only its template can have given it interleaved sequences. */
  readonly isCreated: (database: string) => boolean;
  /** Advances the conversion, and returns whether this node has nothing left to do. Never rejects. */
  readonly convert: (database: string) => Promise<boolean>;
}

/** Schedules the conversions of 001-interleaved-sequences.sql and sequence-blocks/conversion.sql in each database. */
export class ConversionScans {
  readonly #options: ScanOptions;
  readonly #nextScan = new Map<string, number>();
  #stop: (() => void) | undefined;

  constructor(options: ScanOptions) {
    this.#options = options;
  }

  start(): void {
    this.#stop = periodically(INTERVAL, () => this.#scan());
  }

  stop(): void {
    this.#stop?.();
  }

  /** Makes the next scan of each database due now. */
  hurry(): void {
    for (const database of this.#options.databases()) this.#nextScan.set(database, 0);
  }

  forget(database: string): void {
    this.#nextScan.delete(database);
  }

  #scan(): void {
    const now = performance.now();
    for (const database of this.#options.databases()) {
      const next = this.#nextScan.get(database) ?? (this.#options.isCreated(database) ? now + IDLE_INTERVAL : 0);
      this.#nextScan.set(database, now < next ? next : Infinity);
      if (now >= next) void this.#convert(database);
    }
  }

  async #convert(database: string): Promise<void> {
    const isDone = await this.#options.convert(database);
    const idle = this.#options.isCreated(database) ? Infinity : IDLE_INTERVAL;
    if (this.#nextScan.get(database) !== 0)
      this.#nextScan.set(database, performance.now() + (isDone ? idle : INTERVAL));
  }
}
