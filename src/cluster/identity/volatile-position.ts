import { closeSync, constants, fstatSync, openSync, readFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';

/** Every value has this length, so that a write needs no truncation and no further space. */
const DIGITS = 16;

/**
 * The position of a decision log, kept in a memory file system. No rollback of a disk or a directory affects it, and no
 * restart of the machine keeps it (docs/internals/recovery.md).
 */
export class VolatilePosition {
  readonly path: string;
  #descriptor: number | undefined;

  /** `log` is the log's random name. */
  constructor(log: string) {
    this.path = join('/dev/shm', `pgmm-log-${encodeURIComponent(log)}`);
  }

  /** Returns undefined if the log has not been used since the machine started. */
  read(): number | undefined {
    try {
      this.close();
      const text = readFileSync(this.#open(constants.O_RDONLY), 'utf8');
      return text.length === DIGITS ? Number(text) : undefined;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
      throw error;
    } finally {
      this.close();
    }
  }

  /** Leaves the file open, because it is written after each flush of the log. */
  write(position: number): void {
    const descriptor = this.#descriptor ?? this.#open(constants.O_WRONLY | constants.O_CREAT);
    writeSync(descriptor, String(position).padStart(DIGITS, '0'), 0);
  }

  close(): void {
    if (this.#descriptor !== undefined) closeSync(this.#descriptor);
    this.#descriptor = undefined;
  }

  /** Every user can create files in the directory, so the file must be this user's own. */
  #open(flags: number): number {
    this.#descriptor = openSync(this.path, flags | constants.O_NOFOLLOW | constants.O_NONBLOCK, 0o600);
    if (fstatSync(this.#descriptor).uid === process.geteuid?.()) return this.#descriptor;
    this.close();
    throw new Error(`${this.path} belongs to another user: remove it`);
  }
}
