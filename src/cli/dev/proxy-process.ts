import { get } from 'node:http';
import { Child } from './child.ts';
import { HOST } from './ports.ts';
import { poll } from './poll.ts';
import { Service } from './service.ts';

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
    const { status, body } = await fetchText(`http://${HOST}:${this.#options.adminPort}/healthz`);
    if (status === 200) return true;
    throw new Error(`/healthz answers ${status}: ${body.trim().slice(0, 300)}`);
  }

  /** Waits until the proxy has joined the cluster and accepts writes. */
  async writable(timeoutMs: number, signal?: AbortSignal): Promise<void> {
    const probe = async (): Promise<boolean> => {
      const { status, body } = await fetchText(`http://${HOST}:${this.#options.adminPort}/readyz`);
      if (status === 200) return true;
      throw new Error(`/readyz answers ${status}: ${body.trim().slice(0, 300)}`);
    };
    await poll(`${this.name} accepts writes`, probe, { timeoutMs, signal });
  }
}

async function fetchText(url: string): Promise<{ status: number; body: string }> {
  return await new Promise((resolve, reject) => {
    const request = get(url, { timeout: 2000, agent: false }, (response) => {
      let body = '';
      response.setEncoding('utf8');
      response.on('data', (text: string) => (body += text));
      response.on('end', () => resolve({ status: response.statusCode ?? 0, body }));
      response.on('error', reject);
    });
    request.on('timeout', () => request.destroy(new Error(`${request.path} does not answer`)));
    request.on('error', reject);
  });
}
