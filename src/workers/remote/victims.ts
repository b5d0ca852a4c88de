import type { Gid } from '../../runtime/ids.ts';
import type { ConflictVictim, VictimRegistry } from '../../ports/conflicts.ts';
import type { ToCore } from '../calls.ts';

interface Told {
  readonly victim: ConflictVictim;
  precedence: Gid | undefined;
  held: Gid | undefined;
  usesLease: boolean;
}

/** Implements `VictimRegistry` in a worker. Sends the core a copy of each session's state for resolving conflicts. */
export class RemoteVictims implements VictimRegistry {
  readonly #core: ToCore;
  readonly #victims = new Map<number, Told>();
  /**
   * The backends that have conflict priority. They must be polled, because the priority can expire without any event.
   */
  readonly #standing = new Set<number>();

  constructor(core: ToCore) {
    this.#core = core;
    core.serve({ abort: (pid, error) => this.#victims.get(pid)?.victim.abort(error) ?? false });
  }

  add(pid: number, victim: ConflictVictim): void {
    this.#victims.set(pid, { victim, precedence: undefined, held: undefined, usesLease: false });
    this.#core.tell('victim', pid, undefined, undefined, false);
  }

  remove(pid: number): void {
    this.#victims.delete(pid);
    this.#standing.delete(pid);
    this.#core.tell('victimGone', pid);
  }

  /** Sends a backend's state to the core if it has changed. Called after each step of the backend's session. */
  lookAt(pid: number): void {
    const told = this.#victims.get(pid);
    if (told === undefined) return;
    const { precedence, held, usesLease = false } = told.victim;
    if (precedence === told.precedence && held === told.held && usesLease === told.usesLease) return;
    Object.assign(told, { precedence, held, usesLease });
    if (precedence === undefined) this.#standing.delete(pid);
    else this.#standing.add(pid);
    this.#core.tell('victim', pid, precedence, held, usesLease);
  }

  /** Reports conflict priorities that have expired. Called periodically. */
  look(): void {
    for (const pid of this.#standing) this.lookAt(pid);
  }
}
