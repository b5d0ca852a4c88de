import { closeSync, constants, fstatSync, openSync, readFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { logIndex, type LogIndex } from '../../runtime/ids.ts';

/** Every value has this length, so that a write needs no truncation and no further space. */
const DIGITS = 16;

/**
 * The position of a decision log, kept in a memory file system. No rollback of a disk or a directory affects it, and no
 * restart of the machine keeps it (docs/internals/recovery.md).
 */
export class VolatilePosition {
  readonly path: string;

  /** `log` is the log's random name. */
  constructor(log: string) {
    this.path = join('/dev/shm', `pgmm-log-${encodeURIComponent(log)}`);
  }

  /** Returns undefined if the log has not been used since the machine started. */
  read(): LogIndex | undefined {
    try {
      const text = this.#withFile(constants.O_RDONLY, (descriptor) => readFileSync(descriptor, 'utf8'));
      return text.length === DIGITS ? logIndex(Number(text)) : undefined;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
      throw error;
    }
  }

  write(index: LogIndex): void {
    const text = String(index).padStart(DIGITS, '0');
    this.#withFile(constants.O_WRONLY | constants.O_CREAT, (descriptor) => writeSync(descriptor, text, 0));
  }

  /** Every user can create files in the directory, so the file must be this user's own. */
  #withFile<Result>(flags: number, use: (descriptor: number) => Result): Result {
    const descriptor = openSync(this.path, flags | constants.O_NOFOLLOW | constants.O_NONBLOCK, 0o600);
    try {
      if (fstatSync(descriptor).uid !== process.geteuid?.()) throw new Error(`${this.path} belongs to another user`);
      return use(descriptor);
    } finally {
      closeSync(descriptor);
    }
  }
}
