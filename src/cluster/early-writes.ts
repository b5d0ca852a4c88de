import { join } from 'node:path';
import * as z from 'zod';
import type { Lsn } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { count, readStateFile } from '../runtime/state-file.ts';
import { replaceFile, type Bypass } from './bypass-record.ts';

const FILE = 'early-writes.json';
const FILE_SCHEMA = z.looseObject({
  /** The LSN, in decimal, up to which the other nodes' copies contain this server's writes. Null before any copy. */
  copiedUpTo: z.string().regex(/^\d+$/).nullable(),
  /** The highest log index that this server had committed when its first copy began. */
  firstCopyIndex: count.optional(),
  /** The copy mark of this node's own data; see `recordAdoption`. */
  copyMark: count.optional(),
  /** One entry for each database that has early writes, with all their tables. */
  writes: z.array(z.object({ database: z.string(), xid: count, tables: z.array(z.string()), at: z.string() })),
});
type State = z.infer<typeof FILE_SCHEMA>;

export const readEarlyWrites = (directory: string): State =>
  readStateFile(join(directory, FILE), FILE_SCHEMA) ?? { copiedUpTo: '0', writes: [] };

export interface EarlyWritesOptions {
  readonly directory: string;
  /** Whether the configuration lists no other node with data when the proxy starts. */
  readonly startsAlone: boolean;
  /** Whether another member or a follower has data. */
  readonly hasOtherMember: () => boolean;
  /** Returns the copy mark of each such node, or 0 if it has none. */
  readonly copyMarks: () => readonly number[];
  /** Reads the end of the local server's flushed WAL, and afterwards its highest committed log index. */
  readonly position: () => Promise<{ readonly flushed: Lsn; readonly committed: number }>;
  /** Raises the alarm for a write that another node may lack. */
  readonly report: (write: Bypass) => void;
  readonly log: Logger;
}

/**
 * Recognizes _early writes_: writes that bypass the proxy of a cluster's only node before it sends its first copy. They
 * are normal while a server in use is adopted, and raise no alarm, because every copy contains them.
 *
 * The boundary is an LSN stored in `data_dir`, because a write may be decoded after the copy has begun, and again after
 * a restart. The early writes are reported after all as soon as any member's data may predate that boundary, as a copy
 * made by hand can.
 */
export class EarlyWrites {
  readonly #options: EarlyWritesOptions;
  readonly #path: string;
  #state: State;

  constructor(options: EarlyWritesOptions) {
    this.#options = options;
    this.#path = join(options.directory, FILE);
    this.#state = readEarlyWrites(options.directory);
    if (options.startsAlone && !this.#awaitsCopy) this.#trySave({ copiedUpTo: null });
  }

  get copyMark(): number | undefined {
    return this.#state.copyMark;
  }

  get #awaitsCopy(): boolean {
    return this.#state.copiedUpTo === null;
  }

  /** Records a write whose commit record ends at `end`, if it is early. Returns false if the caller must report it. */
  accept(write: Bypass, end: Lsn): boolean {
    const { copiedUpTo, writes } = this.#state;
    if (copiedUpTo !== null && end > BigInt(copiedUpTo)) return false;
    const known = writes.find(({ database }) => database === write.database);
    if (known === undefined)
      this.#options.log.info(
        { database: write.database, relations: write.tables },
        'a client wrote directly to PostgreSQL: move all clients to the proxy before a second node joins',
      );
    else if (write.tables.every((table) => known.tables.includes(table))) return true;
    const tables = [...new Set([...(known?.tables ?? []), ...write.tables])];
    return this.#trySave({ writes: [...writes.filter((one) => one !== known), { ...write, tables }] });
  }

  /** Must be awaited before this node begins any copy of its data. The copy must not begin if this rejects. */
  async beforeCopy(): Promise<void> {
    if (this.#state.copiedUpTo !== null) return;
    const { flushed, committed } = await this.#options.position();
    this.poll();
    if (this.#awaitsCopy) this.#save({ copiedUpTo: String(flushed), firstCopyIndex: committed });
  }

  /** Reports the early writes if another member may lack them. Called periodically. */
  poll(): void {
    const { writes, firstCopyIndex = Infinity } = this.#state;
    const mayLack = this.#awaitsCopy
      ? this.#options.hasOtherMember()
      : writes.length > 0 && this.#options.copyMarks().some((mark) => mark <= firstCopyIndex);
    if (!mayLack) return;
    for (const write of writes) this.#options.report(write);
    // If the save fails, the next start reports the writes again.
    this.#state = { ...this.#state, copiedUpTo: '0', writes: [] };
    this.#trySave(this.#state);
  }

  #save(change: Partial<State>): void {
    const state = { ...this.#state, ...change };
    replaceFile(this.#path, JSON.stringify(state));
    this.#state = state;
  }

  #trySave(change: Partial<State>): boolean {
    try {
      this.#save(change);
      return true;
    } catch (error) {
      this.#options.log.error({ err: error }, `could not write ${this.#path}`);
      return false;
    }
  }
}

/**
 * Records that this node has adopted data that has committed the log up to `committed`, and sets its _copy mark_. Data
 * whose mark is above another node's `firstCopyIndex` contains that node's early writes.
 *
 * Direct writes do not advance the log, so a manual copy needs a commit after `firstCopyIndex`. The same index is
 * enough for a copy that a proxy has sent, and for the data of a former member that has lost `data_dir`.
 */
export function recordAdoption(directory: string, committed: number, source: 'proxy' | 'manual' | 'own'): void {
  const state = readEarlyWrites(directory);
  const mark = source === 'manual' ? committed : committed + 1;
  const copyMark = source === 'own' ? Math.min(state.copyMark ?? mark, mark) : mark;
  // A server whose data was replaced or rolled back can write below the LSN of its first copy again.
  const copiedUpTo = state.copiedUpTo === null ? null : '0';
  replaceFile(join(directory, FILE), JSON.stringify({ ...state, copiedUpTo, copyMark }));
}

export const hasAdoptedData = (directory: string): boolean => readEarlyWrites(directory).copyMark !== undefined;
