/** The milliseconds for which a session handles a backlog of messages before the event loop continues. */
const LENGTH = 4;
/** The clock is read once for this many messages, and thus never for an ordinary request. */
const MESSAGES_PER_READING = 16;

/** Keeps one client's long pipeline from delaying heartbeats and other sessions. */
export class TimeSlice {
  readonly #wake: () => void;
  #messages = 0;
  #beganAt: number | undefined;
  #isOver = false;

  constructor(wake: () => void) {
    this.#wake = wake;
  }

  /** Whether the session may handle another message now. If not, it is woken in the next iteration of the loop. */
  allowsMessage(): boolean {
    if (this.#isOver || ++this.#messages % MESSAGES_PER_READING !== 0) return !this.#isOver;
    const now = performance.now();
    this.#beganAt ??= now;
    if (now - this.#beganAt < LENGTH) return true;
    this.#isOver = true;
    setImmediate(() => {
      this.#isOver = false;
      this.restart();
      this.#wake();
    });
    return false;
  }

  /** Called when the session has no backlog. */
  restart(): void {
    this.#messages = 0;
    this.#beganAt = undefined;
  }
}
