import type { Home } from '../../../commit/core/lease-holder.ts';
import { PgError } from '../../../runtime/errors.ts';
import type { LogIndex, NodeId } from '../../../runtime/ids.ts';
import { immovableLease } from './old-proxies/direct-requests.ts';

/** Each lease term begins as `elsewhere` or `catching-up`. The only transition within it is `catching-up` to `held`. */
export type TenureState =
  | { readonly name: 'elsewhere' }
  /** The log names this node, whose server may lack commits of earlier holders up to this index. */
  | { readonly name: 'catching-up'; readonly upTo: LogIndex }
  /** A snapshot taken from `since` on sees every commit of the earlier holders. */
  | { readonly name: 'held'; readonly since: number };

/**
 * Whether this node holds the lease, and since when. SERIALIZABLE writers of two nodes never overlap: this node admits
 * only those that began while it held the lease, and the leader refuses those of an earlier term (`LogState.check`).
 */
export class Tenure {
  readonly #self: NodeId;
  #leaseHolder: Home | undefined;
  #state: TenureState = { name: 'elsewhere' };

  constructor(self: NodeId) {
    this.#self = self;
  }

  get state(): TenureState {
    return this.#state;
  }

  get leaseHolder(): Home | undefined {
    return this.#leaseHolder;
  }

  get isHeld(): boolean {
    return this.#state.name === 'held';
  }

  /** The log has been read up to `index`, and committed here up to `committed`. Returns true if the term is new. */
  follow(leaseHolder: Home | undefined, index: LogIndex, committed: LogIndex, now: number): boolean {
    const isNewTerm = leaseHolder?.term !== this.#leaseHolder?.term || leaseHolder?.node !== this.#leaseHolder?.node;
    this.#leaseHolder = leaseHolder;
    if (isNewTerm)
      this.#state = leaseHolder?.node === this.#self ? { name: 'catching-up', upTo: index } : { name: 'elsewhere' };
    if (this.#state.name === 'catching-up' && committed >= this.#state.upTo) this.#state = { name: 'held', since: now };
    return isNewTerm;
  }

  /** Returns the lease term in which a SERIALIZABLE transaction that has written may commit, or why it may not. */
  admit(beganAfter: number, canLeaseMove: boolean): LogIndex | PgError {
    const { node = this.#self, term } = this.#leaseHolder ?? {};
    if (term !== undefined && this.#state.name === 'held' && beganAfter >= this.#state.since) return term;
    if (!canLeaseMove && node !== this.#self) return immovableLease(node);
    return new PgError(
      '40001',
      'could not serialize access because another node held the write lease when the transaction began',
      { hint: 'The transaction might succeed if retried.' },
    );
  }
}
