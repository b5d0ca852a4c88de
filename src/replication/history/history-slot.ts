import type { ControlClient } from '../../postgres/control-client.ts';
import { removeDurably } from '../../runtime/durable-file.ts';
import { formatLsn, parseLsn, ZERO_LSN, type LogIndex, type Lsn } from '../../runtime/ids.ts';
import { findSlot, isUsable } from '../slots/slots.ts';
import type { Logger } from '../../runtime/log.ts';
import { readNote, writeNote } from './history-note.ts';
import { addSample, type Sample } from './wal-samples.ts';

/** How much is kept for nodes that are away. */
export interface Retention {
  /** Bytes of WAL. */
  readonly wal: number;
  /** Milliseconds. */
  readonly time: number;
}

/** What `advance` gave up: the slot passed what some node still needs. */
export interface Surrender {
  /**
   * `server`: PostgreSQL has thrown away WAL that the slot kept, as max_slot_wal_keep_size lets it, or somebody has
   * dropped the slot.
   */
  readonly reason: 'retention' | 'server';
  readonly needed: LogIndex;
  readonly from: LogIndex;
}

export interface HistorySlotOptions {
  readonly control: ControlClient;
  /** Makes the slot of that name anew, in the place of what there is, and waits for what is under way in the server. */
  readonly make: (name: string) => Promise<void>;
  readonly name: string;
  /** Where it is noted from where on the slot has everything. */
  readonly file: string;
  /** The highest index that is committed, or whose COMMIT PREPARED may have been sent. */
  readonly committed: () => Promise<LogIndex>;
  readonly log: Pick<Logger, 'warn'>;
}

/** Milliseconds between two recordings of the samples while a node is behind. */
const RECORD_INTERVAL = 60_000;
/** Bytes of WAL for which advancing the slot, which decodes them once more, is worth it. */
const STEP = 16n * 1024n * 1024n;
/**
 * Milliseconds for which the slot does not move into a transaction in progress. Its WAL would be kept all the same, and
 * be read from its beginning by each step, beside a load that needs the processors.
 */
const WAIT_FOR_WRITERS = 60_000;

/**
 * A step reads all WAL from the oldest transaction in progress on, however little it gains: behind one that stays open
 * or prepared for hours that is gigabytes. So the next one waits so many times as long as it took, within the
 * retention.
 */
const REST = 20;
const LONGEST_REST = 600_000;

/** `oldest`: of the transactions in progress, or the next one. `age` counts from it to the next. */
const WHERE_IT_IS = `
SELECT pg_catalog.pg_current_wal_flush_lsn()::pg_catalog.text AS position, oldest::pg_catalog.text, pg_catalog.age(oldest::pg_catalog.xid)
FROM pg_catalog.pg_snapshot_xmin(pg_catalog.pg_current_snapshot()) oldest`;

/**
 * The slot that keeps this database's WAL for nodes that are away: not two-phase, so that whole transactions come in
 * commit order, which is log order. It is never read itself. A reader works on a copy; the slot moves on when every
 * node has committed what lies before.
 */
export class HistorySlot {
  readonly name: string;
  readonly #control: ControlClient;
  /** Makes the slot of that name anew. */
  readonly #make: (name: string) => Promise<void>;
  readonly #file: string;
  #from: LogIndex;
  #confirmed: Lsn;
  #samples: Sample[] = [];
  /** The samples of the note, until the first new sample shows that the server has their WAL. */
  #restored: readonly Sample[] = [];
  #recordedAt = -Infinity;
  /** One look at a time: a new slot waits for what is in progress in the server. */
  #busy = false;
  /** Monotonic milliseconds. */
  #restsUntil = 0;

  private constructor(
    { control, make }: Pick<HistorySlotOptions, 'control' | 'make'>,
    name: string,
    file: string,
    from: LogIndex,
    confirmed: Lsn,
  ) {
    this.#control = control;
    this.#make = make;
    this.name = name;
    this.#file = file;
    this.#from = from;
    this.#confirmed = confirmed;
  }

  /** Creates the slot if it's missing, or of no use as its WAL is gone. */
  static async open(options: HistorySlotOptions): Promise<HistorySlot> {
    const { control, name, file, committed } = options;
    const found = await findSlot(control, name);
    if (isUsable(found)) {
      const note = readNote(file, options.log);
      const kept = new HistorySlot(options, name, file, note?.from ?? (await committed()), found.confirmed);
      kept.#restored = note?.samples ?? [];
      return kept;
    }
    const slot = new HistorySlot(options, name, file, 0 as LogIndex, ZERO_LSN);
    await slot.#beginAnew(committed);
    return slot;
  }

  /**
   * The slot is created in the place of what there is. It gives what is committed from then on, and no more is promised
   * at any moment.
   */
  async #beginAnew(committed: () => Promise<LogIndex>): Promise<void> {
    // For good: after a crash the note of the former slot would promise what the new one does not have.
    await removeDurably(this.#file);
    await this.#make(this.name);
    const from = await committed();
    const created = await findSlot(this.#control, this.name);
    if (created === undefined) throw new Error(`slot ${this.name} was dropped outside the proxy`);
    await writeNote(this.#file, { from, samples: [] });
    this.#from = from;
    this.#confirmed = created.confirmed;
    this.#samples = [];
    this.#restored = [];
  }

  /** WAL that was durable when this was last looked at. */
  get flushed(): Lsn | undefined {
    return this.#samples.at(-1)?.position;
  }

  /** Bytes of WAL since about what was committed up to this index; samples are some seconds apart. */
  walSince(index: LogIndex): number {
    const newest = this.#samples.at(-1);
    if (newest === undefined) return 0;
    const passed = this.#samples.filter((sample) => sample.index <= index).at(-1);
    return Number(newest.position - (passed?.position ?? this.#confirmed));
  }

  /** A copy of the slot gives every commit with a higher index than this. */
  get from(): LogIndex {
    return this.#from;
  }

  /**
   * To be called every few seconds. `needed`: the lowest index that some node may ask to go on from. Beyond the
   * retention the slot moves on without that node, which is answered; as well as that the server has thrown away what
   * the slot kept.
   */
  async advance(
    handedOut: () => LogIndex,
    committed: () => Promise<LogIndex>,
    needed: LogIndex,
    retention: Retention,
  ): Promise<Surrender | undefined> {
    if (this.#busy) return undefined;
    this.#busy = true;
    try {
      const found = await findSlot(this.#control, this.name);
      if (isUsable(found)) {
        const surrender = await this.#moveOn(handedOut, needed, retention);
        if (this.#isRecordingDue(needed)) await this.#record(this.#from, needed);
        return surrender;
      }
      await this.#beginAnew(committed);
      return { reason: 'server', needed, from: this.#from };
    } finally {
      this.#busy = false;
    }
  }

  async #moveOn(handedOut: () => LogIndex, needed: LogIndex, retention: Retention): Promise<Surrender | undefined> {
    const { rows } = await this.#control.ask<{ position: string; oldest: string; age: number }>(WHERE_IT_IS);
    const oldest = BigInt(rows[0].oldest);
    const nextXid = oldest + BigInt(rows[0].age);
    const newest = { at: performance.now(), index: handedOut(), position: parseLsn(rows[0].position), nextXid };
    this.#samples.push(...this.#restored.filter(({ position }) => position <= newest.position));
    this.#restored = [];
    addSample(this.#samples, newest);
    const unneeded = this.#samples.filter(({ index }) => index <= needed);
    const wanted = unneeded.findLast((one) => one.nextXid <= oldest || one.at <= newest.at - WAIT_FOR_WRITERS);
    const overdue = this.#overdue(newest, retention);
    const isSurrender = overdue !== undefined && overdue.index > (unneeded.at(-1)?.index ?? needed);
    const passed = isSurrender ? overdue : wanted;
    if (passed === undefined || passed.position - this.#confirmed < STEP) return undefined;
    if (overdue === undefined && newest.at < this.#restsUntil) return undefined;
    // First the note: after a crash between the two it promises too little, never too much.
    await this.#record(passed.index, needed);
    this.#from = passed.index;
    await this.#control.ask('SELECT pg_catalog.pg_replication_slot_advance($1, $2)', [
      this.name,
      formatLsn(passed.position),
    ]);
    const now = performance.now();
    this.#restsUntil = now + Math.min(REST * (now - newest.at), LONGEST_REST);
    this.#confirmed = passed.position;
    this.#samples = this.#samples.filter(({ position }) => position > passed.position);
    return isSurrender ? { reason: 'retention', needed, from: passed.index } : undefined;
  }

  #isRecordingDue(needed: LogIndex): boolean {
    const limit = performance.now() - RECORD_INTERVAL;
    return this.#recordedAt <= limit && this.#samples.some(({ at, index }) => index > needed && at <= limit);
  }

  /** The samples that a node still needs are recorded too, so that a restart does not begin `retention.time` again. */
  async #record(from: LogIndex, needed: LogIndex): Promise<void> {
    await writeNote(this.#file, { from, samples: this.#samples.filter(({ index }) => index > Math.max(from, needed)) });
    this.#recordedAt = performance.now();
  }

  /** The newest sample up to which nothing is kept any more. */
  #overdue(newest: Sample, { wal, time }: Retention): Sample | undefined {
    const limit = newest.position - BigInt(wal);
    const old = this.#samples.filter(({ at, position }) => position <= limit || at <= newest.at - time).at(-1);
    // Of what was written before this program began no sample tells: the first one stands for all of it.
    return old ?? (this.#confirmed < limit ? this.#samples.at(0) : undefined);
  }
}
