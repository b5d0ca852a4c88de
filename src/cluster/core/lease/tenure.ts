import type { Home } from '../../../commit/core/lease-holder.ts';
import { PgError } from '../../../runtime/errors.ts';
import type { LogIndex, NodeId } from '../../../runtime/ids.ts';

/**
 * Whether this node takes a SERIALIZABLE transaction that writes. Two that ran on different nodes never overlap: what
 * another one committed of them stands before the log entry that brought them here, and those are taken that began when
 * all of that was committed in this node's PostgreSQL. One that another node has under way then is refused by the log
 * (LogState.check).
 */
export class SerializableHome {
  readonly #self: NodeId;
  #home: Home | undefined;
  /** What this node had read of the log when they came here, or earlier ones had stopped to take them. */
  #from = 0 as LogIndex;
  /** When all up to there was committed here, in monotonic milliseconds. */
  #since: number | undefined;

  constructor(self: NodeId) {
    this.#self = self;
  }

  /**
   * To be called whenever the log, which has been read up to `index`, or what is committed in this node's PostgreSQL
   * may have moved on.
   */
  look(home: Home | undefined, index: LogIndex, committed: LogIndex, now: number): void {
    if (home?.node !== this.#home?.node || home?.term !== this.#home?.term) {
      this.#from = index;
      this.#since = undefined;
    }
    this.#home = home;
    if (home?.node === this.#self && committed >= this.#from) this.#since ??= now;
  }

  /** One that begins now would be taken. */
  get isHere(): boolean {
    return this.#since !== undefined;
  }

  /**
   * The term in which this node takes a transaction that has written, or why it does not; `after`: it began later than
   * that, in monotonic milliseconds. `moves`: this node can have them, if they are at another one.
   */
  admit(after: number, moves: boolean): LogIndex | PgError {
    const { node, term } = this.#home ?? {};
    if (term !== undefined && this.#since !== undefined && after >= this.#since) return term;
    if (moves || node === undefined || node === this.#self)
      return new PgError(
        '40001',
        'could not serialize access because another node held the write lease when the transaction began',
        { hint: 'The transaction might succeed if retried.' },
      );
    return new PgError('0A000', `SERIALIZABLE transactions that write must run on node ${node}`, {
      detail: 'Some proxy runs an earlier version, with which the write lease cannot move.',
      hint: `Connect to node ${node}, or use REPEATABLE READ, which works on all nodes.`,
    });
  }
}
