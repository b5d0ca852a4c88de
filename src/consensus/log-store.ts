/**
 * A voter's durable storage: its term, vote, log entries and snapshot, in one directory.
 *
 *     log-0000000001 …   segments of records (log-records.ts); new records go to the last segment
 *     snapshot-<index>   the newest snapshot (snapshot-file.ts)
 *     spare.tmp          the next segment, filled with zeros so that a sync need not update the file size
 *
 * Requests that arrive during a sync are written together, and share the next sync. The store keeps no entries in
 * memory, because the core has them. The caller must ensure that only one process uses the directory.
 *
 * A failed write or sync is fatal. The kernel may drop the dirty pages and report the error only once, so a successful
 * retry would prove nothing. Every later request fails with the same error, and the process must be restarted.
 *
 * Damage within the last batch of the last segment is not detected, because it looks like a write torn by a crash.
 */
import { join } from 'node:path';
import type { LogIndex } from '../runtime/ids.ts';
import type { Snapshot } from './core/entries.ts';
import type { HardState, PersistBatch, Restored } from './core/types.ts';
import { nodeDisk, type Disk, type DiskFile } from './disk.ts';
import { encodeBatch, recordBytes, SEAL_BYTES, type LogRecord } from './log-records.ts';
import { recover, segmentName, type Recovered, type RecoveredSegment } from './log-recovery.ts';
import { readSnapshot, writeSnapshot } from './snapshot-file.ts';

export type AppendRequest = Omit<PersistBatch, 'seq'>;

/** The storage interface that RaftNode uses. Requests are executed in the order of the calls. */
export interface Storage {
  /** Resolves when all of the request is durable. */
  append(request: AppendRequest): Promise<void>;
  /** Stores a snapshot, after which the entries up to its index may be removed. Later entries are kept. */
  compact(snapshot: Snapshot): Promise<void>;
  close(): Promise<void>;
}

export interface LogStoreOptions {
  readonly disk?: Disk;
  /** The size of a segment file. A batch that exceeds this size extends the file. */
  readonly segmentBytes?: number;
  /** The maximum bytes to write before one sync, which limits the write buffer. A larger request is written alone. */
  readonly maxBatchBytes?: number;
}

interface Job {
  readonly work: { readonly append: AppendRequest } | { readonly compact: Snapshot };
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

/** The largest write that uses `syncSoon`. A fast disk flushes this many bytes in a fraction of a millisecond. */
const SMALL_WRITE_BYTES = 64 * 1024;
const SPARE = 'spare.tmp';
const ZEROS = new Uint8Array(1 << 20);

export class LogStore implements Storage {
  readonly #directory: string;
  readonly #disk: Disk;
  readonly #segmentBytes: number;
  readonly #maxBatchBytes: number;
  /** The segments, oldest first and numbered consecutively. New records go to the last segment. */
  #segments: RecoveredSegment[] = [];
  #file: DiskFile | null = null;
  #offset = 0;
  #spare: Promise<void> | null = null;
  #hardState: HardState;
  #lastIndex: LogIndex;
  #snapshotIndex: LogIndex;
  #queue: Job[] = [];
  #running: Promise<void> | null = null;
  #failure: Error | null = null;

  /**
   * Opens and recovers the log, creating the directory if necessary. `isNew` is true if the directory had no log.
   * Throws LogCorruption if the log is damaged.
   */
  static async open(
    directory: string,
    options: LogStoreOptions = {},
  ): Promise<{ store: LogStore; restored: Restored; isNew: boolean }> {
    const disk = options.disk ?? nodeDisk;
    await disk.makeDirectory(directory);
    const snapshot = await readSnapshot(disk, directory);
    const recovered = await recover(disk, directory, snapshot);
    for (const name of await disk.list(directory)) {
      if (name.endsWith('.tmp') || recovered.leftovers.includes(name)) await disk.remove(join(directory, name));
    }
    const restored = { hardState: recovered.hardState, snapshot, entries: recovered.entries };
    const store = new LogStore(directory, options, restored);
    await store.#resume(recovered);
    return { store, restored, isNew: recovered.segments.length === 0 };
  }

  private constructor(directory: string, options: LogStoreOptions, restored: Restored) {
    this.#directory = directory;
    this.#disk = options.disk ?? nodeDisk;
    this.#segmentBytes = options.segmentBytes ?? 16 << 20;
    this.#maxBatchBytes = options.maxBatchBytes ?? 4 << 20;
    this.#hardState = restored.hardState;
    this.#snapshotIndex = restored.snapshot?.index ?? (0 as LogIndex);
    this.#lastIndex = restored.entries.at(-1)?.index ?? this.#snapshotIndex;
  }

  /** A number that grows with every write, also with a vote or a truncation. */
  get written(): number {
    return this.#segments.at(-1)!.segment * 2 ** 32 + this.#offset;
  }

  append(request: AppendRequest): Promise<void> {
    return this.#enqueue({ append: request });
  }

  compact(snapshot: Snapshot): Promise<void> {
    return this.#enqueue({ compact: snapshot });
  }

  /** Completes the pending requests, and then closes the files. */
  async close(): Promise<void> {
    await this.#running;
    this.#failure ??= new Error('the log store is closed');
    await this.#spare?.catch(() => undefined);
    await this.#file?.close();
    this.#file = null;
  }

  #enqueue(work: Job['work']): Promise<void> {
    if (this.#failure !== null) return Promise.reject(this.#failure);
    return new Promise((resolve, reject) => {
      this.#queue.push({ work, resolve, reject });
      // Start in a microtask, so that consecutive synchronous requests share one sync.
      this.#running ??= Promise.resolve().then(() => this.#run());
    });
  }

  async #run(): Promise<void> {
    while (this.#queue.length > 0) {
      const jobs = this.#takeJobs();
      try {
        const { work } = jobs[0];
        if ('compact' in work) await this.#compact(work.compact);
        else if (work.append.snapshot !== null) await this.#install(work.append, work.append.snapshot);
        else await this.#write(jobs.flatMap((job) => ('append' in job.work ? recordsOf(job.work.append) : [])));
      } catch (error) {
        this.#fail(error instanceof Error ? error : new Error(String(error)), jobs);
        return;
      }
      for (const job of jobs) job.resolve();
    }
    this.#running = null;
  }

  /** Dequeues as many plain appends as fit into one batch. A request with a snapshot is dequeued alone. */
  #takeJobs(): Job[] {
    let bytes = 0;
    let count = 0;
    for (const { work } of this.#queue) {
      if (!('append' in work) || work.append.snapshot !== null) break;
      bytes += recordsOf(work.append).reduce((sum, record) => sum + recordBytes(record), 0);
      if (count > 0 && bytes > this.#maxBatchBytes) break;
      count++;
    }
    return this.#queue.splice(0, Math.max(count, 1));
  }

  #fail(error: Error, jobs: readonly Job[]): void {
    this.#failure = error;
    for (const job of [...jobs, ...this.#queue.splice(0)]) job.reject(error);
  }

  /**
   * Replaces the log with the leader's snapshot. The truncation is flushed before the snapshot is written, because a
   * crash could otherwise leave conflicting entries after the snapshot. A crash after the truncation loses nothing,
   * since the removed entries conflict with the committed log.
   */
  async #install(request: AppendRequest, snapshot: Snapshot): Promise<void> {
    const from = (snapshot.index + 1) as LogIndex;
    await this.#write([...recordsOf({ ...request, entries: [] }), { kind: 'truncate', from }]);
    await this.#saveSnapshot(snapshot);
    this.#lastIndex = snapshot.index;
    if (request.entries.length > 0) await this.#write(recordsOf({ ...NOTHING, entries: request.entries }));
  }

  async #compact(snapshot: Snapshot): Promise<void> {
    if (snapshot.index > this.#snapshotIndex) await this.#saveSnapshot(snapshot);
  }

  async #saveSnapshot(snapshot: Snapshot): Promise<void> {
    await writeSnapshot(this.#disk, this.#directory, snapshot);
    this.#snapshotIndex = snapshot.index;
    while (this.#segments.length > 1 && this.#segments[0].maxIndex <= snapshot.index) {
      const obsolete = this.#segments.shift()!;
      await this.#disk.remove(join(this.#directory, segmentName(obsolete.segment)));
    }
  }

  async #write(records: readonly LogRecord[]): Promise<void> {
    if (records.length === 0) return;
    const size = records.reduce((sum, record) => sum + recordBytes(record), 0);
    if (this.#offset + size + SEAL_BYTES > this.#segmentBytes) await this.#rotate();
    this.#current().write(encodeBatch(records, this.#offset), this.#offset);
    this.#offset += size;
    for (const record of records) this.#trackRecord(record);
    await (size <= SMALL_WRITE_BYTES ? this.#current().syncSoon() : this.#current().sync());
    if (this.#offset > this.#segmentBytes / 2) this.#prepareSpare();
  }

  /** Updates the hard state and the indexes in memory for a record that was just written. */
  #trackRecord(record: LogRecord): void {
    if (record.kind === 'hardState') this.#hardState = record.hardState;
    if (record.kind === 'truncate') this.#lastIndex = Math.min(this.#lastIndex, record.from - 1) as LogIndex;
    if (record.kind !== 'entry') return;
    const { index } = record.entry;
    if (index !== this.#lastIndex + 1) throw new Error(`entry ${index} is appended after ${this.#lastIndex}`);
    this.#lastIndex = index;
    const current = this.#segments.at(-1)!;
    if (index > current.maxIndex) this.#segments.splice(-1, 1, { ...current, maxIndex: index });
  }

  async #resume(recovered: Recovered): Promise<void> {
    this.#segments = recovered.segments;
    const last = this.#segments.at(-1);
    if (last === undefined) return this.#beginSegment(1);
    const file = await this.#disk.open(join(this.#directory, segmentName(last.segment)), false);
    this.#file = file;
    this.#offset = recovered.end;
    // Remove a torn write, so that its unacknowledged records cannot reappear after the records written next.
    if (recovered.tornTail) await file.truncate(recovered.end);
    // Always sync: if the previous process died before its sync, the recovered records may be in the page cache only.
    await file.sync();
    await this.#disk.syncDirectory(this.#directory);
    if (!recovered.sealed) return;
    await file.close();
    await this.#beginSegment(last.segment + 1);
  }

  async #rotate(): Promise<void> {
    const full = this.#current();
    full.write(encodeBatch([{ kind: 'seal' }], this.#offset), this.#offset);
    await full.sync();
    await full.close();
    this.#file = null;
    await this.#beginSegment(this.#segments.at(-1)!.segment + 1);
  }

  /** Starts a new segment from the preallocated spare file. The file is renamed only after its header is durable. */
  async #beginSegment(segment: number): Promise<void> {
    // Retry once: filling the spare file in the background may have failed on a disk that was temporarily full.
    await (this.#spare ?? this.#fillSpare()).catch(() => this.#fillSpare());
    this.#spare = null;
    const spare = join(this.#directory, SPARE);
    const file = await this.#disk.open(spare, false);
    this.#file = file;
    const header = { kind: 'header', segment, previousIndex: this.#lastIndex, hardState: this.#hardState } as const;
    file.write(encodeBatch([header], 0), 0);
    this.#offset = recordBytes(header);
    await file.sync();
    await this.#disk.rename(spare, join(this.#directory, segmentName(segment)));
    await this.#disk.syncDirectory(this.#directory);
    this.#segments.push({ segment, maxIndex: 0 as LogIndex });
  }

  #prepareSpare(): void {
    if (this.#spare !== null) return;
    this.#spare = this.#fillSpare();
    // Avoid an unhandled rejection. `#beginSegment` awaits this promise later, and retries if it failed.
    this.#spare.catch(() => undefined);
  }

  /**
   * Preallocates the file for the next segment by filling it with zeros. Each piece is synced separately, because one
   * large flush would delay the log's own syncs.
   */
  async #fillSpare(): Promise<void> {
    const file = await this.#disk.open(join(this.#directory, SPARE), true);
    try {
      for (let at = 0; at < this.#segmentBytes; at += ZEROS.length) {
        file.write(ZEROS.subarray(0, Math.min(ZEROS.length, this.#segmentBytes - at)), at);
        await file.sync();
      }
    } finally {
      await file.close();
    }
  }

  #current(): DiskFile {
    if (this.#file === null) throw new Error('the log store is closed');
    return this.#file;
  }
}

const NOTHING: AppendRequest = { hardState: null, truncateFrom: null, snapshot: null, entries: [] };

/**
 * Converts a request to log records. A crash may leave only the first few on disk, so a new term must come before the
 * entries of that term.
 */
function recordsOf({ hardState, truncateFrom, entries }: AppendRequest): LogRecord[] {
  const records: LogRecord[] = [];
  if (hardState !== null) records.push({ kind: 'hardState', hardState });
  if (truncateFrom !== null) records.push({ kind: 'truncate', from: truncateFrom });
  for (const entry of entries) records.push({ kind: 'entry', entry });
  return records;
}
