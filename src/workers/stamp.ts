import { closeSync, openSync, readSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';

/**
 * A counter that the core increments to invalidate its workers' caches. A message would not be enough, because a worker
 * might handle a client's next statement before it reads the message. The counter is stored in an unlinked file, since
 * Node.js processes have no shared memory. The file also has the end of the node's membership proof.
 */
export class Stamp {
  readonly descriptor: number;
  readonly #value = Float64Array.of(0, -Infinity);

  /** Wraps the descriptor of an open stamp file. A worker inherits the descriptor from the core. */
  constructor(descriptor: number) {
    this.descriptor = descriptor;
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

  setProof(until: number): void {
    this.#value[1] = until;
    this.#write();
  }

  #write(): void {
    writeSync(this.descriptor, this.#value, 0, this.#value.byteLength, 0);
  }

  read(): number {
    readSync(this.descriptor, this.#value, 0, this.#value.byteLength, 0);
    return this.#value[0];
  }

  close(): void {
    closeSync(this.descriptor);
  }
}
