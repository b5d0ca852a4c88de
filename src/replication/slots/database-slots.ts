import { existsSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { errorCode } from '../../postgres/errors.ts';
import { formatLsn, type LogIndex } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { ReplicaEvents } from '../events.ts';
import { HistorySlot } from '../history/history-slot.ts';
import { findSlot, isUsable, judgeLiveSlot, SlotMaker, type SlotWaits } from './slots.ts';

export interface SlotUser {
  /**
   * A backend has a transaction under way that slots wait for which are needed at once. False: it does not serve a
   * client of this proxy, whose transaction would have been rolled back.
   */
  inTheWay(pid: number): boolean;
  /** `unready` has changed. */
  readiness(): void;
}

export interface DatabaseSlotsOptions {
  /** OID of the database, and its name. */
  readonly oid: string;
  readonly database: string;
  /** `data_dir` */
  readonly directory: string;
  readonly control: ControlClient;
  readonly keeper: ControlClient;
  readonly watch: ControlClient;
  /** One more connection to the database, without timeouts. */
  readonly connect: () => Promise<ServerConnection>;
  /** The highest index that is committed, or whose COMMIT PREPARED may have been sent. */
  readonly committed: () => Promise<LogIndex>;
  /** Begins to read the live slot. */
  readonly read: (slot: string) => Promise<void>;
  readonly user: SlotUser;
  readonly events: Pick<ReplicaEvents, 'unseen'>;
  /** Nobody has ever written to it, and nobody will before the slots are there. */
  readonly isNew: boolean;
  /** Whoever creates the database does not want it any more. */
  readonly isUnwanted?: (() => boolean) | undefined;
  readonly log: Logger;
}

/** Milliseconds after an attempt to make the slots that failed. */
const RETRY = 1000;
const LOCK_NOT_AVAILABLE = '55P03';
const MAKING = 'its replication slots are being re-created';
const LIVE_ANEW =
  "re-creating this node's decoding slot, which was dropped or has lost its WAL: writes that bypassed the proxy " +
  'meanwhile cannot be detected';

/**
 * One database's slots: the live one, which its decoder reads at once, and the history slot. Either may be missing: at
 * the first start, when somebody has dropped it, or when PostgreSQL has given it up. What the live slot had not handed
 * over yet is owed to nobody: what was prepared under an earlier epoch is committed only if it is prepared on every
 * member already (docs/reference/failures.md). But writes past the proxy are found in it alone.
 */
export class DatabaseSlots {
  readonly live: string;
  readonly #options: DatabaseSlotsOptions;
  readonly #maker: SlotMaker;
  #history: HistorySlot | undefined;
  #unready: string | undefined;
  #warned: string | undefined;
  #closed = false;

  constructor(options: DatabaseSlotsOptions) {
    this.#options = options;
    this.live = `pgmm_live_${options.oid}`;
    this.#maker = new SlotMaker(options.connect, options.watch, options.log);
  }

  /** Undefined until it is there. */
  get history(): HistorySlot | undefined {
    return this.#history;
  }

  /** Why what is written here would reach no other node; undefined when the live slot is read, and history is kept. */
  get unready(): string | undefined {
    return this.#unready;
  }

  /**
   * Begins to read. Where a slot has to be made this resolves before, as that waits for all that is prepared, whose
   * fate is found out only when this database is in use.
   */
  async open(): Promise<void> {
    const { control, events, log, database, isNew } = this.#options;
    if (isNew) return this.#makeFirst();
    const history = await findSlot(control, this.#historyName);
    const wasHere = history !== undefined || existsSync(this.#historyNote);
    const live = judgeLiveSlot(await findSlot(control, this.live), wasHere);
    if (live === undefined && isUsable(history)) return this.#read();
    if (live?.unseen !== undefined) {
      events.unseen(database, live.unseen);
      const { from } = live.unseen;
      log.error({ database, slot: this.live, from: from === undefined ? null : formatLsn(from) }, LIVE_ANEW);
    }
    this.#unready = MAKING;
    void this.#make(live !== undefined);
  }

  /**
   * Whoever creates a database waits for its slots, and is told what keeps them from being made. Its history lacks
   * nothing.
   */
  async #makeFirst(): Promise<void> {
    await this.#makeNow(this.live, true);
    await this.#read(() => Promise.resolve(0 as LogIndex));
  }

  /**
   * Nobody waits for this connection meanwhile, nor is there anything to be replaced. PostgreSQL waits for every
   * transaction that writes anywhere on the server; the connection's lock_timeout interrupts that now and then, so that
   * it is seen when nobody wants the database any more.
   */
  async #makeNow(name: string, twoPhase: boolean): Promise<void> {
    const { control, database, isUnwanted = () => false, log } = this.#options;
    for (let isWaiting = false; ; isWaiting = true) {
      try {
        await control.ask("SELECT pg_catalog.pg_create_logical_replication_slot($1, 'pgoutput', false, $2)", [
          name,
          twoPhase,
        ]);
        return;
      } catch (error) {
        if (errorCode(error) !== LOCK_NOT_AVAILABLE || this.#closed || isUnwanted()) throw error;
        if (!isWaiting) log.warn({ database }, 'a new database waits for running write transactions to end');
      }
    }
  }

  /** Tries until it succeeds, or everything is closed. */
  async #make(isLiveMissing: boolean): Promise<void> {
    const { database, log } = this.#options;
    let isMissing = isLiveMissing;
    while (!this.#closed) {
      try {
        if (isMissing) await this.#maker.replace(this.live, true, (waits) => this.#onWaits(waits));
        isMissing = false;
        await this.#read();
        log.info({ database }, 'the replication slots of this database are ready');
        this.#setUnready(undefined);
        return;
      } catch (error) {
        this.#onFailure(error as Error);
        await new Promise((resolve) => setTimeout(resolve, RETRY));
      }
    }
  }

  #onFailure(error: Error): void {
    if (this.#closed) return;
    const { database, log } = this.#options;
    const reason = `its replication slots cannot be created: ${error.message}`;
    if (this.#unready !== reason) log.error({ database, err: error }, reason);
    this.#setUnready(reason);
  }

  async #read(committed = this.#options.committed): Promise<void> {
    const { keeper, read, isNew, log } = this.#options;
    this.#history ??= await HistorySlot.open({
      control: keeper,
      make: (name) =>
        isNew && this.#history === undefined
          ? this.#makeNow(name, false)
          : this.#maker.replace(name, false, (waits) => this.#onWaits(waits)),
      name: this.#historyName,
      file: this.#historyNote,
      committed,
      log,
    });
    await read(this.live);
  }

  get #historyName(): string {
    return `pgmm_history_${this.#options.oid}`;
  }

  get #historyNote(): string {
    return join(this.#options.directory, `history-${this.#options.oid}.json`);
  }

  /**
   * A client's transaction that began before the slot would reach the others incompletely. So it could not be committed
   * any more; while the slots are all that this node waits for it is rolled back.
   */
  #onWaits({ pids, own, prepared }: SlotWaits): void {
    if (this.#unready === undefined) return;
    const strangers = pids
      .filter((pid) => !this.#options.user.inTheWay(pid) && !own.includes(pid))
      .map((pid) => `of process ${pid}`);
    const waits = [...strangers, ...prepared.map((gid) => `prepared as "${gid}"`)].join(' and the one ');
    const reason = waits === '' ? MAKING : `${MAKING}, which waits for the end of the transaction ${waits}`;
    // A transaction that is found only once is no cause for a warning.
    if (waits !== '' && reason === this.#unready && reason !== this.#warned) {
      this.#warned = reason;
      this.#options.log.warn(reason);
    }
    this.#setUnready(reason);
  }

  #setUnready(reason: string | undefined): void {
    if (this.#unready === reason) return;
    this.#unready = reason;
    this.#options.user.readiness();
  }

  close(): void {
    this.#closed = true;
  }
}

/** The data are another node's copy now, and have none of the slots that notes in `data_dir` tell of. */
export function forgetSlots(directory: string): void {
  for (const name of readdirSync(directory)) if (/^history-\d+\.json$/.test(name)) rmSync(join(directory, name));
}
