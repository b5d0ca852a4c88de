import { join } from 'node:path';
import { z } from 'zod';
import { removeDurably } from '../runtime/durable-file.ts';
import type { Lsn } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { count, readStateFile } from '../runtime/state-file.ts';
import { replaceFile, type Bypass } from './bypass-record.ts';

const FILE = 'early-writes.json';
const FILE_SCHEMA = z.looseObject({
  /** The LSN, in decimal, up to which the other nodes' copies contain this server's writes. Null before any copy. */
  copiedUpTo: z.string().regex(/^\d+$/).nullable(),
  /** While there is no copy, one entry for each database that has early writes, with all their tables. */
  writes: z.array(z.object({ database: z.string(), xid: count, tables: z.array(z.string()), at: z.string() })),
});
type State = z.infer<typeof FILE_SCHEMA>;

export interface EarlyWritesOptions {
  readonly directory: string;
  /** Whether the configuration lists no other node with data when the proxy starts. */
  readonly startsAlone: boolean;
  readonly hasOtherMember: () => boolean;
  /** Reads the end of the local server's flushed WAL. */
  readonly flushed: () => Promise<Lsn>;
  /** Raises the alarm for a write that another node may lack. */
  readonly report: (write: Bypass) => void;
  readonly log: Logger;
}

/**
 * Recognizes _early writes_: writes that bypass the proxy of a cluster's only node before it sends its first copy. They
 * are normal while a server in use is adopted, and raise no alarm, because every copy contains them.
 *
 * The boundary is an LSN stored in `data_dir`, because a write may be decoded after the copy has begun, and again after
 * a restart. If the second node becomes a member without a copy from this proxy, its data is of unknown age, and the
 * early writes are reported after all.
 */
export class EarlyWrites {
  readonly #options: EarlyWritesOptions;
  readonly #path: string;
  #state: State;

  constructor(options: EarlyWritesOptions) {
    this.#options = options;
    this.#path = join(options.directory, FILE);
    this.#state = readStateFile(this.#path, FILE_SCHEMA) ?? { copiedUpTo: '0', writes: [] };
    if (options.startsAlone && !this.#awaitsCopy) this.#trySave({ copiedUpTo: null, writes: [] });
  }

  get #awaitsCopy(): boolean {
    return this.#state.copiedUpTo === null;
  }

  /** Records a write whose commit record ends at `end`, if it is early. Returns false if the caller must report it. */
  accept(write: Bypass, end: Lsn): boolean {
    const { copiedUpTo, writes } = this.#state;
    if (copiedUpTo !== null) return end <= BigInt(copiedUpTo);
    const known = writes.find(({ database }) => database === write.database);
    if (known === undefined)
      this.#options.log.info(
        { database: write.database, relations: write.tables },
        'a client wrote directly to PostgreSQL: move all clients to the proxy before a second node joins',
      );
    else if (write.tables.every((table) => known.tables.includes(table))) return true;
    const tables = [...new Set([...(known?.tables ?? []), ...write.tables])];
    return this.#trySave({ copiedUpTo, writes: [...writes.filter((one) => one !== known), { ...write, tables }] });
  }

  /** Must be awaited before this node begins any copy of its data. The copy must not begin if this rejects. */
  async beforeCopy(): Promise<void> {
    if (this.#state.copiedUpTo !== null) return;
    const flushed = await this.#options.flushed();
    this.poll();
    if (this.#awaitsCopy) this.#save({ copiedUpTo: String(flushed), writes: [] });
  }

  /** Reports the early writes if another node has become a member without a copy. Called periodically. */
  poll(): void {
    if (!this.#awaitsCopy || !this.#options.hasOtherMember()) return;
    for (const write of this.#state.writes) this.#options.report(write);
    // If the save fails, the next start reports the writes again.
    this.#state = { copiedUpTo: '0', writes: [] };
    this.#trySave(this.#state);
  }

  #save(state: State): void {
    replaceFile(this.#path, JSON.stringify(state));
    this.#state = state;
  }

  #trySave(state: State): boolean {
    try {
      this.#save(state);
      return true;
    } catch (error) {
      this.#options.log.error({ err: error }, `could not write ${this.#path}`);
      return false;
    }
  }
}

/** Deletes the LSN of the first copy. A server whose data was replaced or rolled back can reuse lower LSNs. */
export async function forgetFirstCopy(directory: string): Promise<void> {
  const path = join(directory, FILE);
  if (readStateFile(path, FILE_SCHEMA)?.copiedUpTo !== null) await removeDurably(path);
}
