import { join } from 'node:path';
import * as z from 'zod';
import { replaceDurably } from '../../runtime/durable-file.ts';
import type { Logger } from '../../runtime/log.ts';
import { readStateFile } from '../../runtime/state-file.ts';
import type { Range } from './chunk.ts';

/** The start of a chunk, which is a range of rows or schema objects that is compared in one step. */
export type ChunkStart = Omit<Range, 'through'>;

/**
 * How far the comparison of the nodes has come: the chunk that it is comparing, or the time at which it began to wait
 * for its next pass over the databases. `pausedAt` is in milliseconds since 1970.
 */
export type Progress = ChunkStart | { readonly pausedAt: number };

const PROGRESS: z.ZodType<Progress> = z.union([
  z.object({ database: z.string(), table: z.string().nullable(), after: z.array(z.string()).nullable() }),
  z.object({ pausedAt: z.number() }),
]);

/** Persists the progress of the comparison in `data_dir`. If the file cannot be used, the comparison still runs. */
export class Bookmark {
  readonly #file: string;
  readonly #log: Logger;
  #isFailing = false;

  constructor(directory: string, log: Logger) {
    this.#file = join(directory, 'comparison.json');
    this.#log = log;
  }

  read(): Progress | undefined {
    try {
      return readStateFile(this.#file, PROGRESS);
    } catch (error) {
      this.#log.warn({ err: error }, `could not read ${this.#file}, so the comparison begins at the first table`);
      return undefined;
    }
  }

  async write(progress: Progress): Promise<void> {
    try {
      await replaceDurably(this.#file, JSON.stringify(progress));
      this.#isFailing = false;
    } catch (error) {
      if (!this.#isFailing) this.#log.warn({ err: error }, `could not write ${this.#file}`);
      this.#isFailing = true;
    }
  }
}
