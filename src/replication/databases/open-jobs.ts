import type { Gid } from '../../runtime/ids.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

/** Tracks one database's unfinished jobs, by watching the replayed transactions that update the job queue. */
export class OpenJobs {
  readonly #control: Pick<ControlClient, 'ask'>;
  /** The uncommitted transactions that may update the job queue. */
  readonly #transactions = new Set<Gid>();
  /** The unfinished jobs by ID. The value is the replayed transaction that queued the job, if known. */
  readonly #open = new Map<string, Gid | undefined>();
  /** The transactions that end a job, each with that job's ID. */
  readonly #ends = new Map<Gid, string>();

  constructor(control: Pick<ControlClient, 'ask'>) {
    this.#control = control;
  }

  /**
   * Reloads the list of unfinished jobs. Must be called before replays begin, because the list may be stale: it follows
   * the changes of replayed transactions, but not those of this node's own transactions.
   */
  async read(): Promise<void> {
    const { rows } = await this.#control.ask<{ id: string }>('SELECT id FROM multimaster.job WHERE NOT ended');
    this.#open.clear();
    for (const { id } of rows) this.#open.set(id, undefined);
  }

  /** Whether there is a job whose end is not yet committed locally. */
  get hasAny(): boolean {
    return this.#open.size > 0;
  }

  /** Registers a transaction that may update the job queue. */
  add(gid: Gid): void {
    this.#transactions.add(gid);
  }

  has(gid: Gid): boolean {
    return this.#transactions.has(gid);
  }

  /** Records a replayed statement that updates the job queue. Such statements are replicated like schema statements. */
  onStatement(gid: Gid, statement: string): void {
    this.add(gid);
    const [, verb, id] = /^SELECT multimaster\.(order|end)_job\('([^']+)'/.exec(statement) ?? [];
    if (verb === 'order') this.#open.set(id, gid);
    else if (verb === 'end') this.#ends.set(gid, id);
  }

  /** Records a commit. Returns whether the transaction may have updated the job queue. */
  committed(gid: Gid): boolean {
    const ended = this.#ends.get(gid);
    if (ended !== undefined) {
      this.#ends.delete(gid);
      this.#open.delete(ended);
    }
    return this.#transactions.delete(gid);
  }

  /** Unregisters a transaction that will not be committed. */
  forget(gid: Gid): void {
    if (!this.#transactions.delete(gid)) return;
    this.#ends.delete(gid);
    for (const [id, orderedBy] of this.#open) if (orderedBy === gid) this.#open.delete(id);
  }
}
