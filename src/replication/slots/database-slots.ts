import { existsSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { parseGid } from '../../commit/gid.ts';
import { errorCode } from '../../postgres/errors.ts';
import { formatLsn, type LogIndex } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { ReplicaEvents } from '../events.ts';
import { HistorySlot } from '../history/history-slot.ts';
import type { Unready } from './slot-readiness.ts';
import { copySlotForNewDatabase, findSlot, isUsable, checkLiveSlot, SlotCreator, type SlotWaits } from './slots.ts';

export interface SlotUser {
  /**
   * Aborts the transaction of a backend that blocks the creation of an urgently needed slot. Does nothing and returns
   * false if the backend serves no client of this proxy.
   */
  abortBlocker(pid: number): boolean;
  /** Called when `DatabaseSlots.unready` has changed. */
  readiness(): void;
}

export interface DatabaseSlotsOptions {
  /** OID of the database, and its name. */
  readonly oid: string;
  readonly database: string;
  /** The proxy's `data_dir`, which has the state file of the history slot. */
  readonly directory: string;
  readonly control: ControlClient;
  readonly keeper: ControlClient;
  readonly watch: ControlClient;
  /** Opens an additional connection to the database, without timeouts. */
  readonly connect: () => Promise<ServerConnection>;
  /** Returns the highest log index that is committed, or whose COMMIT PREPARED may have been sent. */
  readonly committed: () => Promise<LogIndex>;
  /** Begins to read the live slot. */
  readonly read: (slot: string) => Promise<void>;
  readonly user: SlotUser;
  readonly events: Pick<ReplicaEvents, 'unseen'>;
  /** Whether the database was just created. Such a database is not written to before its slots exist. */
  readonly isNew: boolean;
  /** Whether the creation of the database has been abandoned. */
  readonly isUnwanted?: (() => boolean) | undefined;
  readonly log: Logger;
}

/** The milliseconds before a failed attempt to create the slots is retried. */
const RETRY = 1000;
const LOCK_NOT_AVAILABLE = '55P03';
const RECREATING = 'its replication slots are being re-created';
const LIVE_SLOT_LOST =
  "re-creating this node's decoding slot, which was dropped or has lost its WAL: writes that bypassed the proxy " +
  'meanwhile cannot be detected';

/**
 * Opens one database's live slot and history slot, and creates them if needed: at the first start, after a slot was
 * dropped, or after PostgreSQL invalidated it.
 *
 * Losing the live slot loses no commit. A transaction of an earlier epoch commits only if every member has already
 * prepared it, so it need not be decoded again (docs/reference/failures.md). But bypasses in the unread WAL can no
 * longer be detected.
 */
export class DatabaseSlots {
  readonly live: string;
  readonly #options: DatabaseSlotsOptions;
  readonly #creator: SlotCreator;
  #history: HistorySlot | undefined;
  #unready: Unready | undefined;
  #warned: string | undefined;
  readonly #lifecycle = new Lifecycle();

  constructor(options: DatabaseSlotsOptions) {
    this.#options = options;
    this.live = `pgmm_live_${options.oid}`;
    this.#creator = new SlotCreator(options.connect, options.watch, options.log);
  }

  /** The history slot; undefined until it exists. */
  get history(): HistorySlot | undefined {
    return this.#history;
  }

  /**
   * The reason why writes to this database cannot be replicated yet. Undefined once both slots exist and decoding has
   * begun.
   */
  get unready(): Unready | undefined {
    return this.#unready;
  }

  /**
   * Starts decoding. Missing slots of an existing database are created in the background. Waiting for them here would
   * deadlock: creating a slot waits for all prepared transactions, which are resolved only after the database is open.
   */
  async open(): Promise<void> {
    const { control, events, log, database, isNew } = this.#options;
    if (isNew) return this.#createInitial();
    const history = await findSlot(control, this.#historyName);
    const hadSlots = history !== undefined || existsSync(this.#historyStateFile);
    const live = checkLiveSlot(await findSlot(control, this.live), hadSlots);
    if (live === undefined && isUsable(history)) return this.#read();
    if (live?.unseen !== undefined) {
      events.unseen(database, live.unseen);
      const { from } = live.unseen;
      log.error({ database, slot: this.live, from: from === undefined ? null : formatLsn(from) }, LIVE_SLOT_LOST);
    }
    this.#unready = { reason: RECREATING, isStalled: false };
    void this.#createWithRetries(live !== undefined);
  }

  /**
   * Creates the slots of a new database. The job that creates the database waits for this, and so sees any failure. The
   * history slot will have every commit of the database, so its history begins at log index 0.
   */
  async #createInitial(): Promise<void> {
    await this.#createNow(this.live, true);
    await this.#read(() => Promise.resolve(0 as LogIndex));
  }

  /**
   * Creates a slot for a new database, which has no old slot to drop. If no slot can be copied, PostgreSQL first waits
   * for all write transactions on the server. The wait blocks the control connection, which nothing else needs yet.
   * Each time the connection's lock_timeout expires, the loop checks that the database is still wanted.
   */
  async #createNow(name: string, twoPhase: boolean): Promise<void> {
    const { control, database, isUnwanted = () => false, log } = this.#options;
    // A copy lacks `two_phase` until the decoder asks for it, which precedes the first write.
    if (await copySlotForNewDatabase(control, name, log)) return;
    for (let isWaiting = false; ; isWaiting = true) {
      try {
        await control.ask("SELECT pg_catalog.pg_create_logical_replication_slot($1, 'pgoutput', false, $2)", [
          name,
          twoPhase,
        ]);
        return;
      } catch (error) {
        if (errorCode(error) !== LOCK_NOT_AVAILABLE || this.#lifecycle.isStopped() || isUnwanted()) throw error;
        if (!isWaiting) log.warn({ database }, 'a new database waits for running write transactions to end');
      }
    }
  }

  /** Creates the missing slots and starts decoding. Retries until that succeeds or `close` is called. */
  async #createWithRetries(isLiveMissing: boolean): Promise<void> {
    const { database, log } = this.#options;
    let isMissing = isLiveMissing;
    while (!this.#lifecycle.isStopped()) {
      try {
        if (isMissing) await this.#creator.replace(this.live, true, (waits) => this.#onWaits(waits));
        isMissing = false;
        await this.#read();
        log.info({ database }, 'the replication slots of this database are ready');
        this.#setUnready(undefined);
        return;
      } catch (error) {
        this.#onFailure(error as Error);
        await this.#lifecycle.sleep(RETRY);
      }
    }
  }

  #onFailure(error: Error): void {
    if (this.#lifecycle.isStopped()) return;
    const { database, log } = this.#options;
    const reason = `its replication slots cannot be created: ${error.message}`;
    if (this.#unready?.reason !== reason) log.error({ database, err: error }, reason);
    this.#setUnready({ reason, isStalled: true });
  }

  async #read(committed = this.#options.committed): Promise<void> {
    const { keeper, read, isNew, log } = this.#options;
    this.#history ??= await HistorySlot.open({
      control: keeper,
      create: (name) =>
        isNew && this.#history === undefined
          ? this.#createNow(name, false)
          : this.#creator.replace(name, false, (waits) => this.#onWaits(waits)),
      name: this.#historyName,
      file: this.#historyStateFile,
      committed,
      log,
    });
    await read(this.live);
  }

  get #historyName(): string {
    return `pgmm_history_${this.#options.oid}`;
  }

  get #historyStateFile(): string {
    return join(this.#options.directory, `history-${this.#options.oid}.json`);
  }

  /**
   * Handles the transactions that block the creation of a slot while the database cannot accept writes.
   *
   * - Transactions of the proxy's clients in this database are aborted. They could not commit anyway, because the slot
   *   would lack their first changes.
   * - Prepared transactions, and those of other databases or from outside the proxy, are reported in `unready`.
   */
  #onWaits({ pids, own, elsewhere, prepared }: SlotWaits): void {
    if (this.#unready === undefined) return;
    const external = pids
      .filter((pid) => (elsewhere.includes(pid) || !this.#options.user.abortBlocker(pid)) && !own.includes(pid))
      .map((pid) => `of process ${pid}`);
    const waits = [...external, ...prepared.map(describePrepared)].join(' and the one ');
    const reason = waits === '' ? RECREATING : `${RECREATING}, which waits for the end of the transaction ${waits}`;
    // Warn only if two consecutive checks find the same blockers.
    const isRepeated = waits !== '' && reason === this.#unready.reason;
    if (isRepeated && reason !== this.#warned) {
      this.#warned = reason;
      this.#options.log.warn({ database: this.#options.database }, reason);
    }
    this.#setUnready({ reason, isStalled: isRepeated || this.#unready.isStalled });
  }

  #setUnready(unready: Unready | undefined): void {
    if (this.#unready?.reason === unready?.reason && this.#unready?.isStalled === unready?.isStalled) return;
    this.#unready = unready;
    this.#options.user.readiness();
  }

  close(): void {
    this.#lifecycle.stop();
  }
}

/** Omits a gid of the cluster, because such a transaction must never be ended directly on PostgreSQL. */
const describePrepared = (gid: string): string =>
  parseGid(gid) === undefined ? `prepared as "${gid}"` : 'that was prepared through a proxy';

/**
 * Deletes the state files of all history slots. Called when the node adopts a copy of another node's data, because the
 * copy has none of those slots.
 */
export function forgetSlots(directory: string): void {
  for (const name of readdirSync(directory)) if (/^history-\d+\.json$/.test(name)) rmSync(join(directory, name));
}
