import { FrontendWriter } from '../../wire/frontend.ts';
import { answeredOrLost } from '../context.ts';
import type { BaseContext, Coroutine } from '../context.ts';
import { SYNC } from './injected.ts';
import { InjectedSegment } from './segments.ts';

/** The milliseconds for which a backend is idle before its timers are stopped. Most waits end sooner. */
const SUSPEND_AFTER = 50;
const FLUSH = new FrontendWriter().flush().take();

/**
 * Keeps idle_session_timeout and idle_in_transaction_session_timeout from ending a session whose statement waits inside
 * the proxy. PostgreSQL starts these timers when it sends ReadyForQuery, and stops them when it reads any message. A
 * Flush therefore stops them and has no other effect, and a Sync starts them again.
 */
export class IdleTimeouts {
  readonly #context: BaseContext;
  #timer: NodeJS.Timeout | undefined;
  #isDue = false;
  /** The time of the last request before the Flush. The reply to any later request starts the timers again. */
  #suspendedAfter: number | undefined;

  constructor(context: BaseContext) {
    this.#context = context;
  }

  get areSuspended(): boolean {
    return this.#suspendedAfter === this.#context.link.requestedAt && !this.#context.backend.isLost;
  }

  /** Must be called after each event of the session, and when it has closed. */
  update(): void {
    const { activity, link, backend } = this.#context;
    const isAtRisk = activity.state === 'waiting' && link.queue.length === 0 && !backend.isLost && !this.areSuspended;
    if (isAtRisk && !this.#isDue) {
      this.#timer ??= setTimeout(this.#onDue, SUSPEND_AFTER).unref();
      return;
    }
    if (this.#timer === undefined) return;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#isDue = false;
    if (!isAtRisk) return;
    link.toServer.push(FLUSH);
    this.#suspendedAfter = link.requestedAt;
  }

  readonly #onDue = (): void => {
    this.#isDue = true;
    this.#context.wake();
  };

  /** Starts the timers again. The server must have answered everything. */
  *resume(): Coroutine {
    yield* answeredOrLost(this.#context, this.#context.link.add(new InjectedSegment(), SYNC));
  }
}
