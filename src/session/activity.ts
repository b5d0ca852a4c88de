import assert from 'node:assert/strict';
import type { WaitReason } from './wait-reasons.ts';

type Steps = Iterator<void, void, void>;

/** Callbacks by which a coroutine that waits for the cluster learns of a cancel request or the session's end. */
export interface WaitCallbacks {
  /** Called when the client sends a cancel request during the wait. */
  readonly cancel?: () => void;
  /** Called if the session ends during the wait. */
  readonly onClose?: () => void;
}

interface Waiting {
  readonly type: 'waiting';
  readonly coroutine: Steps;
  readonly reason: WaitReason;
  readonly callbacks: WaitCallbacks;
}

/**
 * ```
 * dispatching ──authenticate──▶ authenticating ──authenticated──▶ running
 * dispatching ──start──▶ running ──the coroutine returns──▶ dispatching
 * running ──beginWait──▶ waiting ──endWait──▶ running
 * any state ──close──▶ closed
 * ```
 */
type State =
  /** The client is logging in. Only its password messages are forwarded to the server. */
  | { readonly type: 'authenticating'; readonly coroutine: Steps }
  /**
   * No coroutine is running, and the dispatcher reads the client's messages. The server may still be running statements
   * that were forwarded earlier.
   */
  | { readonly type: 'dispatching' }
  /** A coroutine is exchanging messages with the server or the client. Later statements queue behind it. */
  | { readonly type: 'running'; readonly coroutine: Steps }
  /** The coroutine waits inside the proxy (wait.ts), where PostgreSQL can neither cancel it nor time it out. */
  | Waiting
  | { readonly type: 'closed' };

const DISPATCHING: State = { type: 'dispatching' };

/** A session's state machine: the coroutine that it runs, and whether its client has cancelled or disconnected. */
export class Activity {
  #state = DISPATCHING;
  #cancelRequests = 0;
  #hasClientLeft = false;

  get state(): State['type'] {
    return this.#state.type;
  }

  get wait(): Pick<Waiting, 'reason' | 'callbacks'> | undefined {
    return this.#state.type === 'waiting' ? this.#state : undefined;
  }

  /**
   * The number of cancel requests that the client has ever sent. Cancellable work reads this count when it begins, and
   * passes it to `isCancelledSince` later.
   */
  get cancelRequests(): number {
    return this.#cancelRequests;
  }

  /** True if the client has sent Terminate, or has disconnected. */
  get hasClientLeft(): boolean {
    return this.#hasClientLeft;
  }

  isCancelledSince(cancelRequests: number): boolean {
    return this.#cancelRequests > cancelRequests;
  }

  cancelRequested(): void {
    this.#cancelRequests++;
  }

  clientLeft(): void {
    this.#hasClientLeft = true;
  }

  authenticate(coroutine: Steps): void {
    this.#state = { type: 'authenticating', coroutine };
  }

  authenticated(): void {
    if (this.#state.type === 'authenticating') this.#state = { type: 'running', coroutine: this.#state.coroutine };
  }

  start(coroutine: Steps): void {
    if (this.#state.type === 'closed') return;
    assert(this.#state.type === 'dispatching', 'a session runs only one coroutine at a time');
    this.#state = { type: 'running', coroutine };
  }

  /** Runs the coroutine up to its next `yield`. Returns true if it has finished and the session is still open. */
  resume(): boolean {
    const state = this.#state;
    if (state.type === 'dispatching' || state.type === 'closed') return false;
    // Check the state again, because the coroutine may close the session as it runs.
    if (state.coroutine.next().done !== true || this.#state.type === 'closed') return false;
    this.#state = DISPATCHING;
    return true;
  }

  beginWait(reason: WaitReason, callbacks: WaitCallbacks): void {
    if (this.#state.type !== 'running') return;
    this.#state = { type: 'waiting', coroutine: this.#state.coroutine, reason, callbacks };
  }

  endWait(): void {
    if (this.#state.type === 'waiting') this.#state = { type: 'running', coroutine: this.#state.coroutine };
  }

  close(): void {
    const { wait } = this;
    this.#state = { type: 'closed' };
    wait?.callbacks.onClose?.();
  }
}
