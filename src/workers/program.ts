import { statSync } from 'node:fs';

/**
 * The program file that workers run. This class detects whether the file has been replaced, for example by an upgrade,
 * because a worker and its core must run the same version.
 */
export class WorkerProgram {
  readonly path: string;
  readonly #installed: string;

  /** Must be called at startup, so that the recorded file matches the code that the core has loaded. */
  constructor(path: string) {
    this.path = path;
    this.#installed = this.#identity();
  }

  /** Whether the file has changed since startup, and may therefore belong to another version. */
  get isReplaced(): boolean {
    return this.#identity() !== this.#installed;
  }

  #identity(): string {
    const file = statSync(this.path, { throwIfNoEntry: false });
    return file === undefined ? '' : `${file.ino} ${file.mtimeMs}`;
  }
}
