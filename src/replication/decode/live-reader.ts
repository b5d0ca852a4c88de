import { PgError } from '../../runtime/errors.ts';
import { ZERO_LSN, type Gid, type Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { Decoder } from './decoder.ts';
import { DecoderWatch, readSenderPosition } from './decoder-watch.ts';
import { takeOver } from '../commit/origins.ts';

export interface LiveReaderOptions {
  readonly database: string;
  /** A decoder of the slot that has not started. */
  readonly decoder: (slot: string, closed: (error: Error) => void) => Decoder;
  readonly control: ControlClient;
  /** The end of the WAL that is durable now. */
  readonly flushed: () => Promise<Lsn>;
  /**
   * Whether some transaction is writing to the database: whoever began to read in the midst of it would have to begin
   * at its start.
   */
  readonly isWritten: () => Promise<boolean>;
  /**
   * How many rows of the database, its catalogs included, PostgreSQL has counted as changed; null where it counts none.
   */
  readonly changedRows: () => Promise<string | null>;
  /** Whether it may rest while nobody writes to the database. */
  readonly mayRest: boolean;
  /** Up to where an earlier connection to this database had read the WAL. */
  readonly receivedBefore: Lsn;
  /** See DecoderWatch. */
  readonly decoding: () => void;
  readonly closed: (error: Error) => void;
  readonly log: Logger;
}

const LOOK_INTERVAL = 1000;
/** Milliseconds after the last write of this node's. */
const REST_AFTER = 10_000;
/**
 * Milliseconds of rest at the most: for so long the slot keeps WAL that nobody needs, and a write past the proxy may go
 * unnoticed. Half of it at the least, so that not all databases are looked at together.
 */
const REST = 30_000;
/** The slot is read after so many rests, or bytes of WAL, also where PostgreSQL has counted no change. */
const MOST_RESTS = 20;
const MOST_UNREAD = 32n * 1024n * 1024n;
/** Milliseconds after which a walsender is asked for again where max_wal_senders are at work. */
const RETRY = 200;
const TOO_MANY_CONNECTIONS = '53300';

/**
 * Has one database's live slot read. A walsender wakes up for all that is written on its server, whatever the database,
 * and says so to the proxy: dozens of databases that nobody uses would cost each write many times what it takes itself.
 * So the reader of such a database rests, and looks now and then.
 */
export class LiveReader {
  readonly #options: LiveReaderOptions;
  readonly #watch: DecoderWatch;
  #slot = '';
  /** Undefined while it rests, and before it has begun. */
  #decoder: Decoder | undefined;
  /** It is about to begin or to rest. */
  #isTurning = false;
  #received: Lsn;
  /** The end of the WAL when this began. */
  #opened: Lsn | undefined;
  /** It does not rest before it has read up to here. */
  #until: Lsn = ZERO_LSN;
  #neededAt = performance.now();
  #restsUntil = 0;
  /** From before the slot was last read. */
  #changedRows: string | null = null;
  /** Rests in a row, with no reading between them. */
  #rests = 0;
  #timer: NodeJS.Timeout | undefined;
  #closed = false;

  constructor(options: LiveReaderOptions) {
    this.#options = options;
    this.#received = options.receivedBefore;
    const { control, decoding, log } = options;
    this.#watch = new DecoderWatch({ position: () => readSenderPosition(control, this.#slot), decoding, log });
  }

  /** Resolves when the slot is being read. */
  async begin(slot: string): Promise<void> {
    this.#slot = slot;
    await this.#start();
    this.#opened ??= this.#until;
    if (this.#options.mayRest && !this.#closed) this.#timer ??= setInterval(() => this.#look(), LOOK_INTERVAL);
  }

  get rests(): boolean {
    return this.#timer !== undefined && this.#decoder === undefined;
  }

  /** A transaction of this node's is about to be prepared here. */
  expect(): void {
    this.#neededAt = performance.now();
    this.#watch.expect();
    if (this.#timer !== undefined) this.#wake();
  }

  /** The transaction's changes are not needed any more. */
  finished(gid: Gid): void {
    this.#decoder?.finished(gid);
  }

  /** All that the WAL has before this has been looked at: what is written from now on stands behind it. */
  get received(): Lsn {
    const received = this.#decoder?.received ?? ZERO_LSN;
    return received > this.#received ? received : this.#received;
  }

  /** All that was written before this began has been looked at, for writes past the proxy too. */
  get hasReadWal(): boolean {
    return this.#opened !== undefined && this.received >= this.#opened;
  }

  stop(): void {
    this.#closed = true;
    clearInterval(this.#timer);
    this.#watch.stop();
    this.#decoder?.stop();
  }

  async #start(): Promise<void> {
    const { control, flushed, decoder: create, closed } = this.#options;
    if (this.#options.mayRest) this.#changedRows = await this.#options.changedRows();
    this.#rests = 0;
    this.#until = await flushed();
    await takeOver(control, async () => {
      const decoder = create(this.#slot, (error) => {
        if (this.#decoder === decoder) closed(error);
      });
      this.#decoder = decoder;
      try {
        await decoder.start();
      } catch (error) {
        this.#decoder = undefined;
        throw error;
      }
    });
    if (this.#closed) this.#decoder?.stop();
    else this.#watch.expect();
  }

  #look(): void {
    if (this.#decoder === undefined) {
      if (this.#isNeeded || performance.now() >= this.#restsUntil) this.#turn(() => this.#endRest());
    } else if (this.#isDone(this.#decoder)) this.#turn(() => this.#rest());
  }

  #wake(): void {
    if (this.#decoder === undefined) this.#turn(() => this.#startAgain());
  }

  #turn(work: () => Promise<void>): void {
    if (this.#isTurning) return;
    this.#isTurning = true;
    work()
      .catch((error: unknown) => {
        if (!this.#closed) this.#options.closed(error as Error);
      })
      .finally(() => (this.#isTurning = false));
  }

  #isDone(decoder: Decoder): boolean {
    return decoder.isIdle && decoder.received >= this.#until && !this.#isNeeded;
  }

  get #isNeeded(): boolean {
    return performance.now() - this.#neededAt < REST_AFTER;
  }

  async #rest(): Promise<void> {
    const decoder = this.#decoder;
    if (await this.#options.isWritten()) return;
    // Something may have come up meanwhile.
    if (decoder === undefined || decoder !== this.#decoder || !this.#isDone(decoder)) return;
    this.#received = this.received;
    this.#restOn();
    this.#decoder = undefined;
    decoder.stop();
  }

  #restOn(): void {
    this.#rests += 1;
    this.#restsUntil = performance.now() + REST * (0.5 + Math.random() / 2);
  }

  /** To start a walsender costs a hundred times as much as to ask whether it would find anything. */
  async #endRest(): Promise<void> {
    const { changedRows, flushed } = this.#options;
    const isUnchanged = this.#changedRows !== null && (await changedRows()) === this.#changedRows;
    const canWait = isUnchanged && this.#rests < MOST_RESTS && (await flushed()) - this.received < MOST_UNREAD;
    if (canWait && !this.#isNeeded) this.#restOn();
    else await this.#startAgain();
  }

  /** Others that have nothing to read will rest soon. */
  async #startAgain(): Promise<void> {
    const { log, database } = this.#options;
    for (let isWaiting = false; !this.#closed; isWaiting = true) {
      try {
        await this.#start();
        return;
      } catch (error) {
        if (!(error instanceof PgError) || error.sqlstate !== TOO_MANY_CONNECTIONS) throw error;
        if (!isWaiting) log.warn({ err: error, database }, 'writes wait because PostgreSQL has no free walsender');
      }
      await new Promise((resolve) => setTimeout(resolve, RETRY));
    }
  }
}
