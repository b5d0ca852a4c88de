import type { Gid } from '../../runtime/ids.ts';
import type { ConflictVictim, VictimRegistry } from '../../ports/conflicts.ts';
import type { ToCore } from '../calls.ts';

interface Told {
  readonly victim: ConflictVictim;
  precedence: Gid | undefined;
  held: Gid | undefined;
  usesLease: boolean;
}

/** `VictimRegistry` in a worker: the core has a copy of what it asks a victim. */
export class RemoteVictims implements VictimRegistry {
  readonly #core: ToCore;
  readonly #victims = new Map<number, Told>();
  /** Those with precedence, which runs out with time alone. */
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

  /** To be called after each step of that backend's session. */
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

  /** To be called at intervals. */
  look(): void {
    for (const pid of this.#standing) this.lookAt(pid);
  }
}
