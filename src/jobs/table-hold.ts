import type { ControlClient } from '../postgres/control-client.ts';
import type { Logger } from '../runtime/log.ts';
import type { ConflictVictim, VictimRegistry } from '../ports/conflicts.ts';

/**
 * Keeps schema changes away from a table, as the job did that is done here, until the other nodes are done as well: a
 * client that drops the new index would otherwise find it missing on one of them. Gives way to replays, and to nobody
 * else.
 */
export class TableHold implements ConflictVictim {
  readonly precedence = undefined;
  readonly #client: ControlClient;
  readonly #registry: VictimRegistry;
  #pid: number | undefined;
  #ended = false;

  constructor(table: string, connect: () => ControlClient, registry: VictimRegistry, log: Logger) {
    this.#client = connect();
    this.#registry = registry;
    this.#hold(table).catch((error: unknown) => {
      // The table is gone, or a replay needs it: nothing is left to be kept away.
      if (!this.#ended) log.debug({ err: error, table }, 'could not lock a table for a job');
      this.end();
    });
  }

  async #hold(table: string): Promise<void> {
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
    void this.#client.end().catch(() => undefined); // it is gone already
  }
}
