import type { ControlClient } from '../../postgres/control-client.ts';
import type { Logger } from '../../runtime/log.ts';
import type { ConflictVictim, VictimRegistry } from '../../ports/conflicts.ts';

/**
 * Locks a table against schema changes from the time this node has done a job until the other nodes have done it too.
 * Otherwise a client could, for example, drop the new index before every node has it. The lock is released early only
 * if it blocks a replay.
 */
export class JobTableLock implements ConflictVictim {
  readonly precedence = undefined;
  readonly #client: ControlClient;
  readonly #registry: VictimRegistry;
  #pid: number | undefined;
  #ended = false;

  constructor(table: string, connect: () => ControlClient, registry: VictimRegistry, log: Logger) {
    this.#client = connect();
    this.#registry = registry;
    this.#lock(table).catch((error: unknown) => {
      // The table was dropped or a replay needs it, so the lock has nothing left to protect.
      if (!this.#ended) log.debug({ err: error, table }, 'could not lock a table for a job');
      this.end();
    });
  }

  async #lock(table: string): Promise<void> {
    await this.#client.connect();
    const { rows } = await this.#client.ask<{ pid: number }>(
      `SELECT pg_catalog.pg_backend_pid() AS pid, pg_catalog.set_config('lock_timeout', '5s', false),
         pg_catalog.set_config('idle_in_transaction_session_timeout', '0', false)`,
    );
    this.#pid = rows[0].pid;
    this.#registry.add(this.#pid, this);
    await this.#client.ask(`BEGIN; LOCK TABLE ${table} IN SHARE UPDATE EXCLUSIVE MODE`);
  }

  abort(): boolean {
    const wasHeld = !this.#ended;
    this.end();
    return wasHeld;
  }

  end(): void {
    if (this.#ended) return;
    this.#ended = true;
    if (this.#pid !== undefined) this.#registry.remove(this.#pid);
    void this.#client.end().catch(() => undefined); // the connection is already closed
  }
}
