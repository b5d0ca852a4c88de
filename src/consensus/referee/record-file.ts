import { join } from 'node:path';
import * as z from 'zod';
import { count, readStateFile } from '../../runtime/state-file.ts';
import type { RefereeRecord } from '../core/referee-setup.ts';
import { nodeDisk } from '../disk.ts';
import type { LogIndex } from '../../runtime/ids.ts';

const FILE = 'referee.json';

export const EMPTY_RECORD: RefereeRecord = { id: null, term: 0, lastTerm: 0, lastIndex: 0 as LogIndex };

/** The file in `data_dir` in which this node records the referee's state as it last saw it. */
export class RefereeRecordFile {
  readonly #directory: string;
  #current: RefereeRecord;

  constructor(directory: string) {
    this.#directory = directory;
    this.#current = (readStateFile(join(directory, FILE), RECORD_SCHEMA) as RefereeRecord | undefined) ?? EMPTY_RECORD;
  }

  get current(): RefereeRecord {
    return this.#current;
  }

  /** Saves the record. `current` changes at once, and the file is durable when the promise resolves. */
  async save({ id, term, lastTerm, lastIndex }: RefereeRecord): Promise<void> {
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

const RECORD_SCHEMA = z.looseObject({ id: z.string().nullable(), term: count, lastTerm: count, lastIndex: count });
