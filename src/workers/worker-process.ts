import { fork } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import type { Socket } from 'node:net';
import { DirectSocket } from '../runtime/direct-socket.ts';
import type { Logger } from '../runtime/log.ts';
import { DESCRIPTORS } from './calls.ts';
import type { LifeCalls, Report, StateCalls, ToWorker } from './calls.ts';
import { Channel } from './channel.ts';
import { ServedClients } from './served/clients.ts';
import type { ServedClientsOptions } from './served/clients.ts';
import { ServedCommits } from './served/commits.ts';
import { ServedLocks } from './served/locks.ts';
import type { CorePorts } from './served/ports.ts';
import { ServedSchema } from './served/schema.ts';
import type { Stamp } from './stamp.ts';

export interface WorkerProcessOptions extends ServedClientsOptions {
  /** The file that a worker runs. */
  readonly program: string;
  readonly ports: CorePorts;
  readonly state: StateCalls;
  readonly stamp: Stamp;
  readonly report: (report: Report) => void;
  readonly log: Logger;
}

/** One worker, as its core sees it. */
export class WorkerProcess {
  readonly channel: ToWorker;
  readonly clients: ServedClients;
  /** Resolves when it takes clients; never, if it ends before. */
  readonly ready: Promise<void>;
  /** Resolves to how it has ended. */
  readonly ended: Promise<string>;
  readonly #child: ChildProcess;
  readonly #options: WorkerProcessOptions;
  readonly #commits: ServedCommits;
  readonly #locks: ServedLocks;
  readonly #schema: ServedSchema;
  /** Sockets on their way, by number. Closed here when they have arrived, or never will. */
  readonly #handed = new Map<number, Socket>();
  #lastHanded = 0;
  #onAllArrived: (() => void) | undefined;
  #sockets = 0;
  #silence = 0;
  #isReady = false;

  constructor(options: WorkerProcessOptions) {
    const { program, ports, state, stamp, log } = options;
    this.#options = options;
    this.#child = fork(program, { stdio: ['ignore', 'inherit', 'inherit', 'ipc', 'pipe', 'pipe', stamp.descriptor] });
    // There are none where the process could not be started.
    const pipes = (this.#child.stdio as readonly unknown[] | undefined) ?? [];
    const [calls, events] = [DESCRIPTORS.calls, DESCRIPTORS.events].map((at) => pipes[at] as Socket | undefined);
    const [directCalls, directEvents] = [calls, events].map((pipe) => pipe && new DirectSocket(pipe));
    this.channel = new Channel({
      send: (frame) => directEvents?.write(frame, 0, frame.length),
      answer: (frame) => directCalls?.write(frame, 0, frame.length),
      failed: (error) => {
        log.error({ err: error, pid: this.pid }, 'could not execute a call of a worker');
        this.kill();
      },
    });
    directCalls?.give((chunk) => this.channel.receive(chunk));
    for (const pipe of [calls, events]) pipe?.on('error', () => this.kill());
    this.clients = new ServedClients(this.channel, ports, options);
    this.#commits = new ServedCommits(this.channel, ports, state);
    this.#locks = new ServedLocks(this.channel, ports.commits.advisoryLocks);
    this.#schema = new ServedSchema(this.channel, ports.ddl);
    for (const served of [this.clients, this.#commits, this.#locks, this.#schema]) this.channel.serve(served.calls);
    this.channel.serve(state);
    this.ready = new Promise((resolve) => this.channel.serve(this.#lifeCalls(resolve)));
    this.ended = new Promise<string>((resolve) => {
      this.#child.on('exit', (code, signal) => resolve(signal ?? `exit code ${code ?? 0}`));
      this.#child.on('error', (error) => (this.pid === undefined ? resolve(error.message) : this.kill()));
    }).finally(() => this.#settle());
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  get isReady(): boolean {
    return this.#isReady;
  }

  /** Of clients. */
  get sockets(): number {
    return this.#sockets;
  }

  /** Nothing of the client's must have been read. */
  hand(socket: Socket): void {
    this.#handed.set(++this.#lastHanded, socket);
    this.#sockets++;
    this.#child.send(this.#lastHanded, socket, { keepOpen: true });
  }

  /** Ends its sessions. The request must not overtake a socket, which travels on another channel. */
  async stop(drain: number): Promise<void> {
    if (this.#handed.size > 0)
      await Promise.race([new Promise<void>((resolve) => (this.#onAllArrived = resolve)), this.ended]);
    await this.channel.request('stop', drain);
  }

  /** Answers how often this was called since the worker last reported. */
  countSilence(): number {
    return this.#isReady ? ++this.#silence : 0;
  }

  kill(): void {
    this.#isReady = false;
    if (!this.#child.killed) this.#child.kill('SIGKILL');
  }

  #lifeCalls(ready: () => void): LifeCalls {
    return {
      ready: () => {
        this.#isReady = !this.#child.killed;
        ready();
      },
      accepted: (number) => {
        this.#handed.get(number)?.destroy();
        this.#handed.delete(number);
        if (this.#handed.size === 0) this.#onAllArrived?.();
      },
      left: () => {
        this.#sockets--;
      },
      report: (report, databases) => {
        this.#silence = 0;
        this.#options.report(report);
        return this.#options.state.news(databases);
      },
    };
  }

  /** Only when the process is gone are its connections to PostgreSQL closed, so that it can send nothing more. */
  #settle(): void {
    this.#isReady = false;
    this.channel.close(new Error('the worker is gone'));
    for (const socket of this.#handed.values()) socket.destroy();
    this.clients.settle();
    this.#schema.settle();
    // Who gets a lock next must see what was committed under it.
    void this.#commits.settle().then(() => this.#locks.settle());
  }
}
