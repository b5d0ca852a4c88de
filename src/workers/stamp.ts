import { closeSync, openSync, readSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';

/**
 * A number by which workers see that something has changed in the core. A message could not say so in time: a worker
 * may read a client's statement before a message that was sent earlier. The number stands in a file without a name,
 * which is all the memory that processes of Node.js can share.
 */
export class Stamp {
  readonly descriptor: number;
  readonly #value = new Uint32Array(1);

  /** Of one that another process has created. */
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

  /** Whoever reads after this has returned finds another number. */
  advance(): void {
    this.#value[0] += 1;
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
