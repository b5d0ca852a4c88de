import { join } from 'node:path';
import { z } from 'zod';
import { count, readNoted } from '../../runtime/noted.ts';
import type { RefereeMemory } from '../core/referee-setup.ts';
import { nodeDisk } from '../disk.ts';
import type { LogIndex } from '../../runtime/ids.ts';

const FILE = 'referee.json';

export const NOTHING_REMEMBERED: RefereeMemory = { id: null, term: 0, lastTerm: 0, lastIndex: 0 as LogIndex };

/** The file in `data_dir` in which this node records the referee's state as it last saw it. */
export class MemoryFile {
  readonly #directory: string;
  #current: RefereeMemory;

  constructor(directory: string) {
    this.#directory = directory;
    this.#current = (readNoted(join(directory, FILE), NOTED) as RefereeMemory | undefined) ?? NOTHING_REMEMBERED;
  }

  get current(): RefereeMemory {
    return this.#current;
  }

  /** Saves the record. `current` changes at once, and the file is durable when the promise resolves. */
  async save({ id, term, lastTerm, lastIndex }: RefereeMemory): Promise<void> {
    this.#current = { id, term, lastTerm, lastIndex };
    const path = join(this.#directory, FILE);
    const file = await nodeDisk.open(`${path}.new`, true);
    try {
      file.write(Buffer.from(`${JSON.stringify(this.#current)}\n`), 0);
      await file.sync();
    } finally {
      await file.close();
    }
    await nodeDisk.rename(`${path}.new`, path);
    await nodeDisk.syncDirectory(this.#directory);
  }
}

const NOTED = z.looseObject({ id: z.string().nullable(), term: count, lastTerm: count, lastIndex: count });
