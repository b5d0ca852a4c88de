import type { LeaseHolder } from '../../../commit/core/lease-holder.ts';
import { PgError } from '../../../runtime/errors.ts';
import type { LogIndex, NodeId } from '../../../runtime/ids.ts';

/**
 * Whether this node can use the lease. Each lease term begins as `elsewhere` or `catching-up`. The only transition
 * within a term is from `catching-up` to `held`.
 */
export type TenureState =
  | { readonly name: 'elsewhere' }
  /** This node is the lease holder, but must first commit the log up to `upTo` to see earlier lease holders' writes. */
  | { readonly name: 'catching-up'; readonly upTo: LogIndex }
  /** The lease is usable. A snapshot taken at or after the time `since` sees every commit of earlier lease holders. */
  | { readonly name: 'held'; readonly since: number };

/**
 * Tracks whether this node holds the lease, and since when. Two checks ensure that SERIALIZABLE writers on different
 * nodes never overlap. This node accepts only transactions that began while it held the lease, and the leader rejects
 * transactions of an earlier lease term (`LogState.check`).
 */
export class Tenure {
  readonly #self: NodeId;
  #leaseHolder: LeaseHolder | undefined;
  #state: TenureState = { name: 'elsewhere' };

  constructor(self: NodeId) {
    this.#self = self;
  }

  get state(): TenureState {
    return this.#state;
  }

  get leaseHolder(): LeaseHolder | undefined {
    return this.#leaseHolder;
  }

  get isHeld(): boolean {
    return this.#state.name === 'held';
  }

  /**
   * Updates the state from the log, which is read up to `index` and committed locally up to `committed`. Returns true
   * if a new lease term has begun.
   */
  follow(leaseHolder: LeaseHolder | undefined, index: LogIndex, committed: LogIndex, now: number): boolean {
    const isNewTerm = leaseHolder?.term !== this.#leaseHolder?.term || leaseHolder?.node !== this.#leaseHolder?.node;
    this.#leaseHolder = leaseHolder;
    if (isNewTerm)
      this.#state = leaseHolder?.node === this.#self ? { name: 'catching-up', upTo: index } : { name: 'elsewhere' };
    if (this.#state.name === 'catching-up' && committed >= this.#state.upTo) this.#state = { name: 'held', since: now };
    return isNewTerm;
  }

  /**
   * Decides whether a SERIALIZABLE write transaction may commit. Returns the lease term if it may, and otherwise the
   * error for the client.
   */
  admit(beganAfter: number): LogIndex | PgError {
    const term = this.#leaseHolder?.term;
    if (term !== undefined && this.#state.name === 'held' && beganAfter >= this.#state.since) return term;
    return new PgError(
      '40001',
      'could not serialize access because another node held the write lease when the transaction began',
      { hint: 'The transaction might succeed if retried.' },
    );
  }
}
