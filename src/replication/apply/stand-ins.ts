import type { ConflictVictim } from '../../ports/conflicts.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { ApplySession } from './apply-session.ts';

/** Each takes a connection that a client might need. */
const MOST = 32;

interface StandIn {
  session: ApplySession | undefined;
  /** Resolves when it has taken all locks that were asked for. Never rejects. */
  work: Promise<void>;
}

/**
 * Open transactions that hold the locks of other nodes' long transactions (docs/internals/lease.md). The replay of such
 * a transaction continues its stand-in, so that no waiter gets a row in between.
 */
export class StandIns {
  readonly #connect: (database: string) => Promise<ApplySession>;
  readonly #log: Logger;
  readonly #all = new Map<Gid, StandIn>();
  /** Includes those that a replay is taking over. */
  readonly #byBackend = new Map<number, Gid>();

  constructor(connect: (database: string) => Promise<ApplySession>, log: Logger) {
    this.#connect = connect;
    this.#log = log;
  }

  /** Adds locks to the transaction's stand-in. Never rejects: without one, conflicts are found at COMMIT. */
  hold(gid: Gid, database: string, locks: Uint8Array): Promise<void> {
    const standIn = this.#all.get(gid) ?? { session: undefined, work: Promise.resolve() };
    this.#all.set(gid, standIn);
    standIn.work = standIn.work
      .then(async () => {
        if (this.#all.get(gid) !== standIn) return;
        standIn.session ??= await this.#open(gid, database);
        await standIn.session.holdLocks(gid, locks);
      })
      .catch((error: unknown) => {
        this.#log.warn({ err: error, gid }, "could not take the locks of another node's long transaction");
        this.#close(standIn);
      });
    return standIn.work;
  }

  async #open(gid: Gid, database: string): Promise<ApplySession> {
    if (this.#all.size > MOST) throw new Error(`more than ${MOST} long transactions are open`);
    const session = await this.#connect(database);
    this.#byBackend.set(session.pid, gid);
    session.onClose(() => this.#byBackend.delete(session.pid));
    return session;
  }

  #close(standIn: StandIn): void {
    standIn.session?.end();
    standIn.session = undefined;
  }

  drop(gid: Gid): void {
    const standIn = this.#all.get(gid);
    this.#all.delete(gid);
    void standIn?.work.then(() => this.#close(standIn));
  }

  dropAll(): void {
    for (const gid of this.#all.keys()) this.drop(gid);
  }

  /** Hands the stand-in's session, if any, to the replay of its transaction. */
  take(gid: Gid): Promise<ApplySession | undefined> | undefined {
    const standIn = this.#all.get(gid);
    this.#all.delete(gid);
    return standIn?.work.then(() => standIn.session);
  }

  /** The session that `take` returned is an ordinary one from now on. */
  forget(session: ApplySession): void {
    this.#byBackend.delete(session.pid);
  }

  gidOf(pid: number): Gid | undefined {
    return this.#byBackend.get(pid);
  }

  /** A stand-in has the priority of its transaction. */
  victim(pid: number): ConflictVictim | undefined {
    const gid = this.#byBackend.get(pid);
    if (gid === undefined) return undefined;
    const abort = (): boolean => {
      this.drop(gid);
      return false;
    };
    return { precedence: gid, abort };
  }
}
