import { closeSync, openSync, readSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { TableFilter } from '../sql/table-filter.ts';

const NUMBERS = 4;

/**
 * A counter that the core increments to invalidate its workers' caches. A message would not be enough, because a worker
 * might handle a client's next statement before it reads the message. The counter is stored in an unlinked file, since
 * Node.js processes have no shared memory. The file also has what decides whether a read must wait.
 */
export class Stamp {
  readonly descriptor: number;
  readonly #bytes = new Uint8Array(NUMBERS * 8 + TableFilter.BYTES);
  readonly #value = new Float64Array(this.#bytes.buffer, 0, NUMBERS);
  readonly tablesInFlight = new TableFilter(this.#bytes.buffer, NUMBERS * 8);

  /** Wraps the descriptor of an open stamp file. A worker inherits the descriptor from the core. */
  constructor(descriptor: number) {
    this.descriptor = descriptor;
    this.#value[1] = -Infinity;
  }

  static create(directory: string): Stamp {
    const path = join(directory, 'workers-stamp');
    const stamp = new Stamp(openSync(path, 'w+', 0o600));
    rmSync(path);
    stamp.advance();
    return stamp;
  }

  /** Increments the counter. After this call returns, every process reads the new value. */
  advance(): void {
    this.#value[0] += 1;
    this.#write();
  }

  /** The end of the membership proof in machine time, as of the last `read`. */
  get provenUntil(): number {
    return this.#value[1];
  }

  /** The same on the wall clock. */
  get provenUntilWall(): number {
    return this.#value[2];
  }

  setProof(until: number, untilWall: number): void {
    this.#value[1] = until;
    this.#value[2] = untilWall;
    this.#write();
  }

  get hasCommitsInFlight(): boolean {
    return this.#value[3] !== 0;
  }

  setCommitsInFlight(hasAny: boolean, tables: TableFilter): void {
    if (!this.tablesInFlight.copyFrom(tables) && hasAny === this.hasCommitsInFlight) return;
    this.#value[3] = Number(hasAny);
    this.#write();
  }

  #write(): void {
    writeSync(this.descriptor, this.#bytes, 0, this.#bytes.length, 0);
  }

  read(): number {
    readSync(this.descriptor, this.#bytes, 0, this.#bytes.length, 0);
    return this.#value[0];
  }

  close(): void {
    closeSync(this.descriptor);
  }
}
