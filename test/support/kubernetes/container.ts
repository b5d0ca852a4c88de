import { execFile, spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { promisify } from 'node:util';
import { waitFor } from '../wait-for.ts';

const run = promisify(execFile);
const SCRIPT = new URL('container', import.meta.url).pathname;
const NAMESPACES = ['--mount', '--pid', '--uts', '--fork', '--kill-child'];

export interface ContainerOptions {
  /** The process whose network and IPC namespaces the pod has. */
  readonly pod: string;
  /** An empty directory, on which the file system is mounted. */
  readonly root: string;
  readonly image: string;
  readonly hostname: string;
  readonly user: number;
  readonly group: number;
  /** Each is SOURCE:TARGET:ro or SOURCE:TARGET:rw. */
  readonly mounts: readonly string[];
  readonly env: Readonly<Record<string, string>>;
  readonly command: readonly string[];
}

/** A command that runs as process 1 of its own namespaces, without root's privileges. */
export class Container {
  output = '';
  /** The exit status, or null if the container was killed. */
  readonly ended: Promise<number | null>;
  readonly #options: ContainerOptions;
  readonly #unshare: ChildProcess;

  constructor(options: ContainerOptions) {
    const { pod, root, image, hostname, user, group, mounts, env, command } = options;
    const script = [SCRIPT, root, image, hostname, `${user}:${group}`, ...mounts, '--', ...command];
    this.#options = options;
    this.#unshare = spawn('nsenter', ['--target', pod, '--net', '--ipc', 'unshare', ...NAMESPACES, ...script], {
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    for (const stream of [this.#unshare.stdout!, this.#unshare.stderr!])
      stream.setEncoding('utf8').on('data', (text: string) => (this.output += text));
    this.ended = once(this.#unshare, 'close').then(() => this.#unshare.exitCode);
  }

  get isRunning(): boolean {
    return (this.#unshare.exitCode ?? this.#unshare.signalCode) === null;
  }

  /** Like `kubectl exec`. Returns the command's output, or rejects if it fails. */
  async exec(...command: string[]): Promise<string> {
    const { user, group, env } = this.#options;
    const enter = ['--target', await this.#firstProcess(), '--all', '--root', '--wd', '-S', user, '-G', group];
    try {
      return (await run('nsenter', [...enter.map(String), ...command], { env })).stdout;
    } catch (error) {
      throw new Error(`${(error as Error).message}${(error as { stdout: string }).stdout}`, { cause: error });
    }
  }

  /** Sends a signal to process 1, and waits for its end. */
  async stop(signal: NodeJS.Signals): Promise<number | null> {
    if (this.isRunning && signal === 'SIGKILL') this.#unshare.kill(signal);
    else if (this.isRunning) process.kill(Number(await this.#firstProcess()), signal);
    return await this.ended;
  }

  /** Waits until process 1 runs as the container's user. Until then, it sees the files of the real machine. */
  async #firstProcess(): Promise<string> {
    const filter = ['--parent', this.#unshare.pid, '--uid', this.#options.user].map(String);
    const found = await waitFor('the container starts', async () => !this.isRunning || (await run('pgrep', filter)));
    if (found === true) throw new Error(`the container has ended: ${this.output.slice(-2000)}`);
    return found.stdout.trim();
  }
}
