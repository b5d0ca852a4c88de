import { spawn, type ChildProcess } from 'node:child_process';
import type { LookupAddress, LookupOptions } from 'node:dns';
import { once } from 'node:events';

/** The size of the child's thread pool. libuv lets lookups use half of it. */
const THREADS = 128;

/** Under Linux this path works even after an upgrade has replaced the file, or after root has become another user. */
const NODE = process.platform === 'linux' ? '/proc/self/exe' : process.execPath;

/**
 * The child's program. It is passed as text, because the service user may be unable to read this program's files. It
 * ignores the signals for its process group, and ends with its parent. A normal exit would wait for the lookups.
 */
const PROGRAM = `
  const dns = require('node:dns/promises');
  process.title = 'pgmm-lookups';
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {});
  process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'));
  process.on('message', async ({ id, method, input }) => {
    try {
      process.send({ id, result: await dns[method](...input) });
    } catch (error) {
      process.send({ id, error: { ...error, message: error.message } });
    }
  });`;

const ENDED = { message: 'the process for name lookups has ended', code: 'EAI_AGAIN' };

export type Lookup = (host: string, options: LookupOptions) => Promise<LookupAddress | LookupAddress[]>;

interface Reply {
  readonly id: number;
  readonly result?: unknown;
  readonly error?: { readonly message: string };
}

/**
 * Asks the system's resolver from a child process, which starts with the first lookup. In its own process Node.js runs
 * only two lookups at a time and cannot cancel one, so two slow names would delay all others, and the exit too. That
 * limit can be raised only before a process starts.
 */
export class Resolver {
  readonly #pending = new Map<number, (reply: Omit<Reply, 'id'>) => void>();
  #nextId = 0;
  #child: Promise<ChildProcess> | undefined;

  /** Like `lookup` of node:dns/promises. */
  readonly lookup: Lookup = (host, options) => this.#ask('lookup', host, options) as ReturnType<Lookup>;

  /** Returns the name that a reverse lookup of the address gives. */
  async nameOf(address: string): Promise<string> {
    return ((await this.#ask('lookupService', address, 0)) as { hostname: string }).hostname;
  }

  async #ask(method: string, ...input: unknown[]): Promise<unknown> {
    const child = await (this.#child ??= this.#start().catch((cause: unknown) => {
      this.#child = undefined;
      throw new Error(`could not start the process for name lookups: ${(cause as Error).message}`, { cause });
    }));
    const id = this.#nextId++;
    // The child keeps this process alive only while a lookup is in progress.
    child.channel?.ref();
    const { result, error } = await new Promise<Omit<Reply, 'id'>>((resolve) => {
      this.#pending.set(id, resolve);
      child.send({ id, method, input }, (failure) => failure && resolve({ error: ENDED }));
    });
    this.#pending.delete(id);
    if (this.#pending.size === 0) child.channel?.unref();
    if (error !== undefined) throw Object.assign(new Error(), error);
    return result;
  }

  async #start(): Promise<ChildProcess> {
    const env = { ...process.env, UV_THREADPOOL_SIZE: String(THREADS) };
    const child = spawn(NODE, ['-e', PROGRAM], { env, stdio: ['ignore', 'ignore', 'ignore', 'ipc'] });
    await once(child, 'spawn');
    child.unref();
    child.on('message', (reply: Reply) => this.#pending.get(reply.id)?.(reply));
    child.once('disconnect', () => {
      this.#child = undefined;
      for (const settle of this.#pending.values()) settle({ error: ENDED });
    });
    return child;
  }
}
