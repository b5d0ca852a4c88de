import type { PgError } from '../../runtime/errors.ts';
import type { Logger } from '../../runtime/log.ts';
import type { ConnectionCounters } from '../../session/access/limits.ts';
import type { ClientCalls, ToWorker } from '../calls.ts';
import type { CorePorts } from './ports.ts';

export interface ServedClientsOptions {
  /** The connection counts, which all workers share. */
  readonly places: ConnectionCounters;
  readonly cancelHere: ClientCalls['routeCancel'];
  readonly log: Logger;
}

/** Tracks, in the core, the connection counts and backends of one worker's clients. */
export class ServedClients {
  readonly calls: ClientCalls;
  readonly #ports: CorePorts;
  readonly #places: ConnectionCounters;
  /** This worker's share of each count in `#places`, to be released if the worker exits. */
  readonly #taken = new Map<string, number>();
  readonly #backends = new Set<number>();
  /** The backends that have a former process ID. */
  readonly #moved = new Set<number>();
  /** The backends whose client's address is recorded. */
  readonly #addressed = new Set<number>();
  #hasExited = false;

  constructor(worker: ToWorker, ports: CorePorts, { places, cancelHere, log }: ServedClientsOptions) {
    this.#ports = ports;
    this.#places = places;
    this.calls = {
      ...ports.logins!,
      findDatabase: (name) => ports.databases.find(name),
      checkAccess: (caller) => ports.accessCheck.check(caller),
      isServerReadOnly: () => ports.accessCheck.isServerReadOnly(),
      closed: () => ports.closed?.(),
      routingStatus: () => ports.routingStatus!(),
      isFull: (name, limit) => places.isFull(name, limit),
      takePlace: (name, limit) => {
        const isTaken = places.take(name, limit);
        if (isTaken) this.#count(name, 1);
        return isTaken;
      },
      leavePlace: (name) => {
        this.#count(name, -1);
        places.leave(name);
      },
      victim: (pid, precedence, unpreparedGid, usesLease) => {
        this.#backends.add(pid);
        // A failure is harmless if the worker has exited, because its transactions end with its connections.
        const failed =
          <Result>(message: string, result: Result) =>
          (failure: unknown) => {
            if (!this.#hasExited) log.error({ err: failure, pid }, message);
            return result;
          };
        const abort = (error: PgError) =>
          worker
            .request('abort', pid, error)
            .catch(failed('a worker could not roll back a transaction that blocks a replay', false));
        const watchRollbacks = () =>
          worker
            .request('watchRollbacks', pid)
            .catch(failed('a worker could not watch a large transaction', undefined));
        ports.registry.add(pid, { precedence, unpreparedGid, usesLease, abort, watchRollbacks, isClient: true });
      },
      removeVictim: (pid) => {
        if (this.#backends.delete(pid)) ports.registry.remove(pid);
      },
      routeCancel: async (pid, key) =>
        (await cancelHere(pid, key)) || (await ports.otherSessions?.cancel(pid, key)) === true,
      answerBackend: (database, pid, notice) => ports.otherSessions?.answer(database, pid, notice),
      setFormerPid: (pid, formerPid) => {
        if (formerPid === undefined) this.#moved.delete(pid);
        else this.#moved.add(pid);
        ports.otherSessions?.setFormerPid(pid, formerPid);
      },
      setAddress: (pid, address) => {
        if (address === undefined) this.#addressed.delete(pid);
        else this.#addressed.add(pid);
        ports.otherSessions?.setAddress(pid, address);
      },
    };
  }

  hasBackend(pid: number): boolean {
    return this.#backends.has(pid);
  }

  /**
   * Unregisters the worker's clients. If one of their backends is still running a statement, conflict handling treats
   * it like a session that bypasses the proxy.
   */
  onWorkerExit(): void {
    this.#hasExited = true;
    for (const pid of this.#backends) this.#ports.registry.remove(pid);
    this.#backends.clear();
    for (const pid of this.#moved) this.calls.setFormerPid(pid, undefined);
    for (const pid of this.#addressed) this.calls.setAddress(pid, undefined);
    for (const [name, count] of this.#taken) for (let left = count; left > 0; left--) this.#places.leave(name);
    this.#taken.clear();
  }

  #count(name: string, change: number): void {
    const count = (this.#taken.get(name) ?? 0) + change;
    if (count === 0) this.#taken.delete(name);
    else this.#taken.set(name, count);
  }
}
