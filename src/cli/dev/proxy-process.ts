import { Child } from './child.ts';
import { HOST } from './ports.ts';
import { poll } from './poll.ts';
import { Service } from './service.ts';
import { httpRequest } from '../http-request.ts';

/** How long a proxy has to stop before it gets SIGKILL, as under Docker. */
export const STOP_GRACE_MS = 10_000;

export interface ProxyProcessOptions {
  readonly name: string;
  /** The program and its arguments. */
  readonly command: readonly string[];
  readonly logFile: string;
  readonly adminPort: number;
}

/** One proxy or the router of the playground. It runs as a separate process, so that it can be killed and suspended. */
export class ProxyProcess extends Service {
  readonly #options: ProxyProcessOptions;

  /** SIGINT skips the wait for `session.drain_timeout`, which could outlast the grace period. */
  protected readonly stopSteps = [{ signal: 'SIGINT', waitMs: STOP_GRACE_MS }] as const;

  constructor(options: ProxyProcessOptions) {
    super(options.name, options.logFile);
    this.#options = options;
  }

  protected async launch(): Promise<Child> {
    const { command, logFile } = this.#options;
    const [program, ...args] = command;
    // Start no workers by default, because all nodes share the CPUs of this machine.
    const env = { PGMM_AUTO_WORKERS: '0', ...process.env };
    return await Child.spawn({ command: program, args, env, logFile, cwd: process.cwd() });
  }

  protected async ready(): Promise<boolean> {
    return await this.#check('/healthz');
  }

  /** Waits until the proxy has joined the cluster and accepts writes. */
  async writable(timeoutMs: number, signal?: AbortSignal): Promise<void> {
    await poll(`${this.name} accepts writes`, () => this.#check('/readyz'), { timeoutMs, signal });
  }

  async following(timeoutMs: number, signal?: AbortSignal): Promise<void> {
    await poll(`${this.name} serves reads`, () => this.#check('/follower'), { timeoutMs, signal });
  }

  async #check(path: string): Promise<true> {
    const timeout = AbortSignal.timeout(2000);
    const url = new URL(path, `http://${HOST}:${this.#options.adminPort}`);
    const { status, body } = await httpRequest(url, { signal: timeout }).catch((error: unknown) => {
      throw timeout.aborted ? new Error(`${path} does not answer`) : error;
    });
    if (status === 200) return true;
    throw new Error(`${path} answers ${status}: ${body.trim().slice(0, 300)}`);
  }
}
