import { fileSize, tail } from './child.ts';
import type { Child } from './child.ts';
import { DevError } from './dev-error.ts';
import { FatalProbeError, poll } from './poll.ts';
import { descendants, isAlive, isStopped, sendSignal } from './processes.ts';
import type { ProcessRef } from './processes.ts';
import { Throttle } from './throttle.ts';

export type ServiceState = 'running' | 'paused' | 'stopped';

/** One step of a shutdown: a signal, and how long to wait for the process to exit before the next step. */
export interface StopStep {
  readonly signal: NodeJS.Signals;
  readonly waitMs: number;
}

const SIGNAL_TIMEOUT_MS = 10_000;

/**
 * A server process that can be started, shut down cleanly, killed and suspended. Each operation resolves once it has
 * taken effect. The caller must not run two operations concurrently.
 */
export abstract class Service {
  /** The name for use in messages, such as `node 2's proxy`. */
  readonly name: string;
  readonly logFile: string;
  /** Called when the process exits without a call of `stop` or `kill`. */
  onUnexpectedEnd: (how: string, logTail: string) => void = () => undefined;
  #child: Child | undefined;
  #paused = false;
  #ending = false;
  #throttle: Throttle | undefined;

  constructor(name: string, logFile: string) {
    this.name = name;
    this.logFile = logFile;
  }

  protected abstract launch(): Promise<Child>;
  /** Whether the process accepts connections. May throw an error that explains why it does not yet. */
  protected abstract ready(): Promise<boolean>;
  protected abstract readonly stopSteps: readonly StopStep[];

  get state(): ServiceState {
    if (this.#child?.running !== true) return 'stopped';
    return this.#paused ? 'paused' : 'running';
  }

  get pid(): number | null {
    return this.#child?.running === true ? this.#child.ref.pid : null;
  }

  /** Starts the process and waits until it is ready. After a timeout the process is left running, for diagnosis. */
  async start(timeoutMs: number, signal?: AbortSignal): Promise<void> {
    signal?.throwIfAborted();
    if (this.state !== 'stopped') throw new DevError(`${this.name} is already ${this.state}`);
    const logStart = fileSize(this.logFile);
    const child = await this.launch();
    this.#child = child;
    this.#paused = false;
    this.#ending = false;
    const logTail = (): string => tail(this.logFile, logStart);
    const probe = async (): Promise<boolean> => {
      if (child.running) return await this.ready();
      const how = await child.ended;
      throw new FatalProbeError(
        `${this.name} exited immediately (${how}); its log ${this.logFile} ends:\n${logTail()}`,
      );
    };
    try {
      await poll(`${this.name} serves`, probe, { timeoutMs, signal });
    } finally {
      // The polling above detects an exit only during startup. From here on, `onUnexpectedEnd` reports an exit.
      if (child.running) {
        void child.ended.then((how) => {
          if (!this.#ending) this.onUnexpectedEnd(how, logTail());
        });
      }
    }
  }

  /** Shuts the process down cleanly, and escalates to the next signal whenever a step times out. */
  async stop(hurry?: AbortSignal): Promise<void> {
    this.unthrottle();
    const child = this.#child;
    if (child?.running !== true) return;
    this.#ending = true;
    if (this.#paused) await this.resume();
    const family = descendants(child.ref.pid);
    for (const { signal, waitMs } of this.stopSteps) {
      sendSignal(child.ref, signal);
      if (await endsWithin(child, hurry?.aborted === true ? 500 : waitMs, hurry)) break;
    }
    sendSignal(child.ref, 'SIGKILL'); // This does nothing if the process has exited.
    await child.ended;
    await this.#waitForDescendants(family);
  }

  /** Simulates a crash: SIGKILL gives the process no chance to write or send anything more. */
  async kill(): Promise<void> {
    this.unthrottle();
    const child = this.#assertUp();
    this.#ending = true;
    const family = descendants(child.ref.pid);
    sendSignal(child.ref, 'SIGKILL');
    await child.ended;
    await this.#waitForDescendants(family);
  }

  /** Suspends the process and its descendants. The parent is suspended first, so that it forks no more children. */
  async pause(): Promise<void> {
    const child = this.#assertUp();
    if (this.#paused) throw new DevError(`${this.name} is already paused`);
    this.unthrottle();
    this.#paused = true;
    sendSignal(child.ref, 'SIGSTOP');
    await poll(
      `${this.name} is stopped`,
      () => {
        const family = descendants(child.ref.pid).filter((member) => isStopped(member) === false);
        for (const member of family) sendSignal(member, 'SIGSTOP');
        return family.length === 0 && isStopped(child.ref) !== false;
      },
      { timeoutMs: SIGNAL_TIMEOUT_MS, everyMs: 5 },
    );
  }

  async resume(): Promise<void> {
    const child = this.#assertUp();
    if (!this.#paused) throw new DevError(`${this.name} is not paused`);
    for (const member of [...descendants(child.ref.pid), child.ref]) sendSignal(member, 'SIGCONT');
    await poll(`${this.name} runs again`, () => isStopped(child.ref) !== true, {
      timeoutMs: SIGNAL_TIMEOUT_MS,
      everyMs: 5,
    });
    this.#paused = false;
  }

  /** Lets the process run for `percent` of the time, until it is suspended or ends. */
  throttle(percent: number): void {
    if (this.state !== 'running') throw new DevError(`${this.name} is ${this.state}`);
    this.unthrottle();
    if (percent < 100) this.#throttle = new Throttle(this.#assertUp().ref, percent);
  }

  unthrottle(): void {
    this.#throttle?.end();
    this.#throttle = undefined;
  }

  #assertUp(): Child {
    if (this.#child?.running !== true) throw new DevError(`${this.name} is not running`);
    return this.#child;
  }

  /**
   * Waits for the descendants of a dead process to exit, because PostgreSQL cannot restart while any of them is
   * attached to its shared memory. A suspended descendant would never exit, so all receive SIGCONT first.
   */
  async #waitForDescendants(family: readonly ProcessRef[]): Promise<void> {
    for (const member of family) sendSignal(member, 'SIGCONT');
    const haveExited = (): boolean => !family.some(isAlive);
    const started = performance.now();
    await poll(
      `the children of ${this.name} end`,
      () => {
        if (performance.now() - started > SIGNAL_TIMEOUT_MS / 2) {
          for (const member of family) sendSignal(member, 'SIGKILL');
        }
        return haveExited();
      },
      { timeoutMs: SIGNAL_TIMEOUT_MS, everyMs: 10 },
    );
  }
}

async function endsWithin(child: Child, waitMs: number, hurry: AbortSignal | undefined): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined;
  let stopWaiting: (() => void) | undefined;
  const deadline = new Promise<void>((resolve) => {
    stopWaiting = resolve;
    timer = setTimeout(resolve, waitMs);
    if (hurry?.aborted === false) hurry.addEventListener('abort', stopWaiting, { once: true });
  });
  await Promise.race([child.ended, deadline]);
  clearTimeout(timer);
  if (stopWaiting !== undefined) hurry?.removeEventListener('abort', stopWaiting);
  return !child.running;
}
