import type { ControlClient } from '../../postgres/control-client.ts';
import { removeDurably } from '../../runtime/durable-file.ts';
import { formatLsn, parseLsn, ZERO_LSN, type LogIndex, type Lsn } from '../../runtime/ids.ts';
import { findSlot, isUsable } from '../slots/slots.ts';
import type { Logger } from '../../runtime/log.ts';
import { readHistoryState, writeHistoryState } from './history-state.ts';
import { addSample, type Sample } from './wal-samples.ts';

/** The limits on the history that is retained for absent nodes. */
export interface Retention {
  /** Bytes of WAL. */
  readonly wal: number;
  /** How long history is retained, in milliseconds. */
  readonly time: number;
}

/** Reports that the history slot has discarded WAL which some node may still need for catch-up. */
export interface HistoryLoss {
  /**
   * `retention`: a retention limit was exceeded. `server`: the slot was dropped, or PostgreSQL removed its WAL, as
   * max_slot_wal_keep_size allows.
   */
  readonly reason: 'retention' | 'server';
  readonly needed: LogIndex;
  readonly from: LogIndex;
}

export interface HistorySlotOptions {
  readonly control: ControlClient;
  /** Creates the slot, replacing any slot of that name. Waits for the server's running transactions to end. */
  readonly create: (name: string) => Promise<void>;
  readonly name: string;
  /** The path of the state file, which records the log index at which the slot's history begins. */
  readonly file: string;
  /** Returns the highest log index that is committed, or whose COMMIT PREPARED may have been sent. */
  readonly committed: () => Promise<LogIndex>;
  readonly log: Pick<Logger, 'warn'>;
}

/** While some node is behind, the sampled WAL positions are saved to disk at this interval, in milliseconds. */
const RECORD_INTERVAL = 60_000;
/**
 * The minimum number of bytes by which the slot advances. Advancing decodes the WAL again, so small steps do not pay.
 */
const STEP = 16n * 1024n * 1024n;
/**
 * Before the slot advances to a position, it waits up to this many milliseconds for the transactions that were open at
 * that position to end. Until they end, PostgreSQL retains their WAL anyway, and each advance would waste CPU time on
 * rereading it.
 */
const WAIT_FOR_WRITERS = 60_000;

/**
 * The pause after advancing the slot, as a multiple of the time that advancing took. Each advance rereads all WAL since
 * the oldest open or prepared transaction began, which can be gigabytes if that was hours ago. There is no pause while
 * a retention limit is exceeded.
 */
const BACKOFF_FACTOR = 20;
const MAX_BACKOFF = 600_000;

/**
 * `oldest` is the ID of the oldest transaction in progress, or the next ID if there is none. `oldest + age` is the next
 * ID.
 */
const SAMPLE_QUERY = `
SELECT pg_catalog.pg_current_wal_flush_lsn()::pg_catalog.text AS position, oldest::pg_catalog.text,
  pg_catalog.age(oldest::pg_catalog.xid)
FROM pg_catalog.pg_snapshot_xmin(pg_catalog.pg_current_snapshot()) oldest`;

/**
 * The slot that retains a database's WAL for absent nodes. It is not a two-phase slot, so it yields whole transactions
 * in commit order, which follows the log. Readers use temporary copies, never the slot itself. The slot advances past
 * the commits that every node has.
 */
export class HistorySlot {
  readonly name: string;
  readonly #control: ControlClient;
  /** Creates the slot, replacing any slot of that name. */
  readonly #create: (name: string) => Promise<void>;
  readonly #file: string;
  #from: LogIndex;
  #confirmed: Lsn;
  #samples: Sample[] = [];
  /**
   * The WAL positions that were sampled before a restart. They are added to `#samples` once the server's end of WAL is
   * known; any beyond that end are dropped.
   */
  #restored: readonly Sample[] = [];
  #recordedAt = -Infinity;
  /**
   * Whether `advance` is running. This flag prevents overlapping calls: a call can take long, because re-creating the
   * slot waits for running transactions to end.
   */
  #busy = false;
  /** The time before which the slot should not advance again, in monotonic milliseconds. */
  #nextAdvanceAt = 0;

  private constructor(
    { control, create }: Pick<HistorySlotOptions, 'control' | 'create'>,
    name: string,
    file: string,
    from: LogIndex,
    confirmed: Lsn,
  ) {
    this.#control = control;
    this.#create = create;
    this.name = name;
    this.#file = file;
    this.#from = from;
    this.#confirmed = confirmed;
  }

  /** Opens the slot. Creates it if it is missing or has lost its WAL. */
  static async open(options: HistorySlotOptions): Promise<HistorySlot> {
    const { control, name, file, committed } = options;
    const found = await findSlot(control, name);
    if (isUsable(found)) {
      const state = readHistoryState(file, options.log);
      const kept = new HistorySlot(options, name, file, state?.from ?? (await committed()), found.confirmed);
      kept.#restored = state?.samples ?? [];
      return kept;
    }
    const slot = new HistorySlot(options, name, file, 0 as LogIndex, ZERO_LSN);
    await slot.#recreate(committed);
    return slot;
  }

  /**
   * Creates the slot, replacing any existing one. The new slot lacks the commits from before its creation, so the state
   * file must never state that the history begins earlier.
   */
  async #recreate(committed: () => Promise<LogIndex>): Promise<void> {
    // Remove the old state file durably first. Otherwise a crash could leave it in place, describing history that the
    // new slot lacks.
    await removeDurably(this.#file);
    await this.#create(this.name);
    const from = await committed();
    const created = await findSlot(this.#control, this.name);
    if (created === undefined) throw new Error(`slot ${this.name} was dropped outside the proxy`);
    await writeHistoryState(this.#file, { from, samples: [] });
    this.#from = from;
    this.#confirmed = created.confirmed;
    this.#samples = [];
    this.#restored = [];
  }

  /** The end of the flushed WAL, as last read by `advance`. */
  get flushed(): Lsn | undefined {
    return this.#samples.at(-1)?.position;
  }

  /** Estimates the bytes of WAL since a log entry was committed, from WAL positions sampled every few seconds. */
  walSince(index: LogIndex): number {
    const newest = this.#samples.at(-1);
    if (newest === undefined) return 0;
    const passed = this.#samples.filter((sample) => sample.index <= index).at(-1);
    return Number(newest.position - (passed?.position ?? this.#confirmed));
  }

  /** The log index at which the history begins: a copy of the slot yields every commit with a higher index. */
  get from(): LogIndex {
    return this.#from;
  }

  /**
   * Advances the slot if possible, and should be called every few seconds. `needed` is the lowest log index from which
   * some node may have to catch up. Returns a HistoryLoss if `retention` forced the slot past that index, or if the
   * slot was lost and had to be re-created.
   */
  async advance(
    dispatched: () => LogIndex,
    committed: () => Promise<LogIndex>,
    needed: LogIndex,
    retention: Retention,
  ): Promise<HistoryLoss | undefined> {
    if (this.#busy) return undefined;
    this.#busy = true;
    try {
      const found = await findSlot(this.#control, this.name);
      if (isUsable(found)) {
        const loss = await this.#sampleAndAdvance(dispatched, needed, retention);
        if (this.#isRecordingDue(needed)) await this.#record(this.#from, needed);
        return loss;
      }
      await this.#recreate(committed);
      return { reason: 'server', needed, from: this.#from };
    } finally {
      this.#busy = false;
    }
  }

  async #sampleAndAdvance(
    dispatched: () => LogIndex,
    needed: LogIndex,
    retention: Retention,
  ): Promise<HistoryLoss | undefined> {
    const { rows } = await this.#control.ask<{ position: string; oldest: string; age: number }>(SAMPLE_QUERY);
    const oldest = BigInt(rows[0].oldest);
    const nextXid = oldest + BigInt(rows[0].age);
    const newest = { at: performance.now(), index: dispatched(), position: parseLsn(rows[0].position), nextXid };
    this.#samples.push(...this.#restored.filter(({ position }) => position <= newest.position));
    this.#restored = [];
    addSample(this.#samples, newest);
    const unneeded = this.#samples.filter(({ index }) => index <= needed);
    const wanted = unneeded.findLast((one) => one.nextXid <= oldest || one.at <= newest.at - WAIT_FOR_WRITERS);
    const overdue = this.#overdue(newest, retention);
    const isLoss = overdue !== undefined && overdue.index > (unneeded.at(-1)?.index ?? needed);
    const passed = isLoss ? overdue : wanted;
    if (passed === undefined || passed.position - this.#confirmed < STEP) return undefined;
    if (overdue === undefined && newest.at < this.#nextAdvanceAt) return undefined;
    // Record the history's new beginning before advancing the slot. After a crash in between, the state file then
    // understates the available history, which is safe.
    await this.#record(passed.index, needed);
    this.#from = passed.index;
    await this.#control.ask('SELECT pg_catalog.pg_replication_slot_advance($1, $2)', [
      this.name,
      formatLsn(passed.position),
    ]);
    const now = performance.now();
    this.#nextAdvanceAt = now + Math.min(BACKOFF_FACTOR * (now - newest.at), MAX_BACKOFF);
    this.#confirmed = passed.position;
    this.#samples = this.#samples.filter(({ position }) => position > passed.position);
    return isLoss ? { reason: 'retention', needed, from: passed.index } : undefined;
  }

  #isRecordingDue(needed: LogIndex): boolean {
    const limit = performance.now() - RECORD_INTERVAL;
    return this.#recordedAt <= limit && this.#samples.some(({ at, index }) => index > needed && at <= limit);
  }

  /**
   * Writes the state file. It includes the age of the WAL positions that some node still needs, so that
   * `retention.time` does not count from zero again after a restart.
   */
  async #record(from: LogIndex, needed: LogIndex): Promise<void> {
    await writeHistoryState(this.#file, {
      from,
      samples: this.#samples.filter(({ index }) => index > Math.max(from, needed)),
    });
    this.#recordedAt = performance.now();
  }

  /**
   * Returns the newest sample that exceeds a retention limit: it is too old, or too much WAL has been written after it.
   */
  #overdue(newest: Sample, { wal, time }: Retention): Sample | undefined {
    const limit = newest.position - BigInt(wal);
    const old = this.#samples.filter(({ at, position }) => position <= limit || at <= newest.at - time).at(-1);
    // The slot can retain too much WAL even if no sample exceeds a limit, because WAL from before the proxy started may
    // have no samples. Use the oldest sample then.
    return old ?? (this.#confirmed < limit ? this.#samples.at(0) : undefined);
  }
}
