import type { Gid } from '../../runtime/ids.ts';
import type { ConflictVictim, VictimRegistry } from '../../ports/conflicts.ts';
import type { ToCore } from '../calls.ts';

interface ReportedState {
  readonly victim: ConflictVictim;
  precedence: Gid | undefined;
  unpreparedGid: Gid | undefined;
  usesLease: boolean;
}

/** Implements `VictimRegistry` in a worker. Sends the core a copy of each session's state for resolving conflicts. */
export class RemoteVictims implements VictimRegistry {
  readonly #core: ToCore;
  readonly #victims = new Map<number, ReportedState>();
  /**
   * The backends whose `precedence` is set, which protects them from being aborted by younger transactions. They must
   * be polled, because the protection of an idle transaction can expire without any event.
   */
  readonly #withPriority = new Set<number>();

  constructor(core: ToCore) {
    this.#core = core;
    core.serve({
      abort: (pid, error) => this.#victims.get(pid)?.victim.abort(error) ?? false,
      watchRollbacks: (pid) => this.#victims.get(pid)?.victim.watchRollbacks?.(),
    });
  }

  add(pid: number, victim: ConflictVictim): void {
    this.#victims.set(pid, { victim, precedence: undefined, unpreparedGid: undefined, usesLease: false });
    this.#core.notify('victim', pid, undefined, undefined, false);
  }

  remove(pid: number): void {
    this.#victims.delete(pid);
    this.#withPriority.delete(pid);
    this.#core.notify('removeVictim', pid);
  }

  /** Sends a backend's state to the core if it has changed. Called after each step of the backend's session. */
  sync(pid: number): void {
    const reported = this.#victims.get(pid);
    if (reported === undefined) return;
    const { precedence, unpreparedGid, usesLease = false } = reported.victim;
    if (
      precedence === reported.precedence &&
      unpreparedGid === reported.unpreparedGid &&
      usesLease === reported.usesLease
    )
      return;
    Object.assign(reported, { precedence, unpreparedGid, usesLease });
    if (precedence === undefined) this.#withPriority.delete(pid);
    else this.#withPriority.add(pid);
    this.#core.notify('victim', pid, precedence, unpreparedGid, usesLease);
  }

  /** Reports to the core the idle transactions that are no longer protected from aborts. Called periodically. */
  poll(): void {
    for (const pid of this.#withPriority) this.sync(pid);
  }
}
