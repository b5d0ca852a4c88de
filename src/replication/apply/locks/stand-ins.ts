import type { ConflictVictim } from '../../../ports/conflicts.ts';
import type { Gid } from '../../../runtime/ids.ts';
import type { Logger } from '../../../runtime/log.ts';
import type { ApplySession } from '../apply-session.ts';
import type { StandInSessions } from './stand-in-sessions.ts';

/** Milliseconds between two warnings. */
const WARNING_PAUSE = 10_000;

interface StandIn {
  readonly gid: Gid;
  borrowed: { readonly session: ApplySession; readonly from: StandInSessions } | undefined;
  /** True if the stand-in holds all locks that the origin has listed: a complete list, and every addition since. */
  isComplete: boolean;
  isDropped: boolean;
  /** Resolves when the stand-in has processed all lock requests so far. Never rejects. */
  work: Promise<unknown>;
}

/**
 * Open transactions that hold the locks of other nodes' long transactions (docs/internals/lease.md). A long transaction
 * is later replayed inside its stand-in, so its locks are never released to a waiter in between.
 */
export class StandIns {
  readonly #sessions: (database: string) => Promise<StandInSessions>;
  readonly #log: Logger;
  readonly #all = new Map<Gid, StandIn>();
  /**
   * The stand-ins by backend PID, including those that a replay is taking over and those that are being rolled back.
   */
  readonly #byBackend = new Map<number, StandIn>();
  #warnedAt = -Infinity;
  /** The number of failures since the last warning. */
  #failures = 0;

  constructor(sessions: (database: string) => Promise<StandInSessions>, log: Logger) {
    this.#sessions = sessions;
    this.#log = log;
  }

  /**
   * Adds locks to the transaction's stand-in. `isComplete` means that `locks` also repeats all earlier locks. Resolves
   * to true if the stand-in now holds both the new and all earlier locks. Never rejects.
   */
  hold(gid: Gid, database: string, locks: Uint8Array, isComplete: boolean): Promise<boolean> {
    const standIn = this.#all.get(gid) ?? this.#create(gid);
    const held = standIn.work.then(async () => {
      if (this.#all.get(gid) !== standIn) return false;
      try {
        const session = await this.#sessionOf(standIn, database);
        if (standIn.isDropped) return false;
        await session.holdLocks(gid, locks);
        standIn.isComplete ||= isComplete;
      } catch (error) {
        standIn.isComplete = false;
        this.#warn(gid, error);
      }
      return standIn.isComplete && !standIn.isDropped;
    });
    standIn.work = held;
    return held;
  }

  #create(gid: Gid): StandIn {
    const standIn = { gid, borrowed: undefined, isComplete: false, isDropped: false, work: Promise.resolve() };
    this.#all.set(gid, standIn);
    return standIn;
  }

  async #sessionOf(standIn: StandIn, database: string): Promise<ApplySession> {
    if (standIn.borrowed?.session.isClosed === true) await this.#release(standIn);
    if (standIn.borrowed === undefined) {
      const from = await this.#sessions(database);
      standIn.borrowed = { session: await from.take(), from };
      this.#byBackend.set(standIn.borrowed.session.pid, standIn);
    }
    return standIn.borrowed.session;
  }

  #warn(gid: Gid, error: unknown): void {
    const failures = ++this.#failures;
    if (performance.now() - this.#warnedAt < WARNING_PAUSE) return;
    this.#warnedAt = performance.now();
    this.#failures = 0;
    this.#log.warn({ err: error, gid, failures }, "could not take the locks of another node's long transaction");
  }

  async #release(standIn: StandIn): Promise<void> {
    if (standIn.borrowed === undefined) return;
    const { session, from } = standIn.borrowed;
    standIn.borrowed = undefined;
    standIn.isComplete = false;
    await session.releaseLocks();
    this.forget(session);
    if (!session.isClosed) from.keep(session);
  }

  drop(gid: Gid): void {
    const standIn = this.#all.get(gid);
    if (standIn === undefined) return;
    this.#all.delete(gid);
    standIn.isDropped = true;
    void standIn.work.then(() => this.#release(standIn));
  }

  dropAll(): void {
    for (const gid of this.#all.keys()) this.drop(gid);
  }

  has(gid: Gid): boolean {
    return this.#all.has(gid);
  }

  /** Hands the stand-in's session, if any, to the replay of its transaction. */
  take(gid: Gid): Promise<ApplySession | undefined> | undefined {
    const standIn = this.#all.get(gid);
    this.#all.delete(gid);
    return standIn?.work.then(() => standIn.borrowed?.session);
  }

  /** Stops treating the session's backend as a stand-in. */
  forget(session: ApplySession): void {
    this.#byBackend.delete(session.pid);
  }

  /**
   * Returns the transaction for which this backend is the stand-in. Returns undefined for a dropped stand-in, so that a
   * replay waits for its rollback instead of losing a conflict to it.
   */
  gidOf(pid: number): Gid | undefined {
    const standIn = this.#byBackend.get(pid);
    return standIn?.isDropped === false ? standIn.gid : undefined;
  }

  /**
   * Returns a handle for aborting the stand-in in this backend. A stand-in has the conflict priority of the transaction
   * that it represents.
   */
  victim(pid: number): ConflictVictim | undefined {
    const gid = this.gidOf(pid);
    if (gid === undefined) return undefined;
    const abort = (): boolean => {
      this.drop(gid);
      return false;
    };
    return { precedence: gid, abort };
  }
}
