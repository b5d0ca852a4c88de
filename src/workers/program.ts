import { statSync } from 'node:fs';

/** The file that workers run. A worker and its core understand each other only where they are of one version. */
export class WorkerProgram {
  readonly path: string;
  readonly #installed: string;

  /** To be made when the core's own code is loaded. */
  constructor(path: string) {
    this.path = path;
    this.#installed = this.#identity();
  }

  /** Another version may have been installed since. */
  get isReplaced(): boolean {
    return this.#identity() !== this.#installed;
  }

  #identity(): string {
    const file = statSync(this.path, { throwIfNoEntry: false });
    return file === undefined ? '' : `${file.ino} ${file.mtimeMs}`;
  }
}
