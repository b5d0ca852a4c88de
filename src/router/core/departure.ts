/** The calls of `request` after which a session leaves without the node's answer. */
const PATIENCE = 8;

/**
 * The progress of a planned move, up to the moment at which the session can leave.
 *
 * ```
 * staying ──request──▶ waiting ──becameIdle──▶ asking ──answered, or no answer in time──▶ ready
 * any state ──cancel──▶ staying
 * ```
 */
type State =
  | { readonly type: 'staying' }
  /** The open transaction may end, but no other begins. */
  | { readonly type: 'waiting' }
  /** The node has been asked for the values of currval() and lastval(). */
  | { readonly type: 'asking'; requests: number }
  | { readonly type: 'ready'; readonly sequenceValues: string | undefined; readonly isUnanswered?: true };

export class Departure {
  #state: State = { type: 'staying' };

  get isRequested(): boolean {
    return this.#state.type !== 'staying';
  }

  get isReady(): boolean {
    return this.#state.type === 'ready';
  }

  get sequenceValues(): string | undefined {
    return this.#state.type === 'ready' ? this.#state.sequenceValues : undefined;
  }

  /** Whether the session leaves without its sequence values, because the node has not answered in time. */
  get isUnanswered(): boolean {
    return this.#state.type === 'ready' && this.#state.isUnanswered === true;
  }

  /** Called periodically while the session should leave. */
  request(): void {
    if (this.#state.type === 'staying') this.#state = { type: 'waiting' };
    else if (this.#state.type === 'asking' && ++this.#state.requests >= PATIENCE)
      this.#state = { type: 'ready', sequenceValues: undefined, isUnanswered: true };
  }

  cancel(): void {
    this.#state = { type: 'staying' };
  }

  /** Returns true if the node must be asked now. */
  becameIdle(): boolean {
    if (this.#state.type !== 'waiting') return false;
    this.#state = { type: 'asking', requests: 0 };
    return true;
  }

  answered(sequenceValues: string | undefined): void {
    if (this.#state.type === 'asking') this.#state = { type: 'ready', sequenceValues };
  }
}
