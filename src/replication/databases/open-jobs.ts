import type { Gid } from '../../runtime/ids.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

/**
 * What transactions say of one database's jobs: which of these are still to be done, as far as it is committed here.
 */
export class OpenJobs {
  readonly #control: ControlClient;
  /** Transactions that say something about jobs. */
  readonly #transactions = new Set<Gid>();
  /** Jobs that are ordered and whose end is not committed here, by name; and the transactions that end one. */
  readonly #open = new Set<string>();
  readonly #ends = new Map<Gid, string>();

  constructor(control: ControlClient) {
    this.#control = control;
  }

  /**
   * To be called before others' transactions are brought in: what this node's own have said of jobs is not followed.
   */
  async read(): Promise<void> {
    const { rows } = await this.#control.ask<{ id: string }>('SELECT id FROM multimaster.job WHERE NOT ended');
    this.#open.clear();
    for (const { id } of rows) this.#open.add(id);
  }

  /** Some job is still to be done here, or its end to be committed. */
  get areLeft(): boolean {
    return this.#open.size > 0;
  }

  /** A transaction says something about jobs, or may do so. */
  add(gid: Gid): void {
    this.#transactions.add(gid);
  }

  has(gid: Gid): boolean {
    return this.#transactions.has(gid);
  }

  /** Nodes run what a proxy says about a job like a schema statement. */
  onStatement(gid: Gid, statement: string): void {
    this.add(gid);
    const [, verb, id] = /^SELECT multimaster\.(order|end)_job\('([^']+)'/.exec(statement) ?? [];
    if (verb === 'order') this.#open.add(id);
    else if (verb === 'end') this.#ends.set(gid, id);
  }

  /** Whether the transaction has said something about jobs. */
  committed(gid: Gid): boolean {
    const ended = this.#ends.get(gid);
    if (ended !== undefined) {
      this.#ends.delete(gid);
      this.#open.delete(ended);
    }
    return this.#transactions.delete(gid);
  }

  /** The transaction will not be committed. */
  forget(gid: Gid): void {
    this.#transactions.delete(gid);
  }
}
