import { fork } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import type { Socket } from 'node:net';
import { DirectSocket } from '../runtime/direct-socket.ts';
import type { Logger } from '../runtime/log.ts';
import { DESCRIPTORS } from './calls.ts';
import type { LifecycleCalls, Report, StateCalls, ToWorker } from './calls.ts';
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

/** The core's handle for one worker: starts the child process, serves its calls, and cleans up after it exits. */
export class WorkerProcess {
  readonly channel: ToWorker;
  readonly clients: ServedClients;
  /** Resolves when the worker accepts clients. Stays pending if the worker exits before that. */
  readonly ready: Promise<void>;
  /** Resolves to the exit reason when the worker has exited. */
  readonly ended: Promise<string>;
  readonly #child: ChildProcess;
  readonly #options: WorkerProcessOptions;
  readonly #commits: ServedCommits;
  readonly #locks: ServedLocks;
  readonly #schema: ServedSchema;
  /**
   * The sockets in transit to the worker, by number. The core closes its copy when the worker confirms receipt or
   * exits.
   */
  readonly #inTransit = new Map<number, Socket>();
  #lastSocketNumber = 0;
  #onAllArrived: (() => void) | undefined;
  #sockets = 0;
  #silence = 0;
  #isReady = false;

  constructor(options: WorkerProcessOptions) {
    const { program, ports, state, stamp, log } = options;
    this.#options = options;
    this.#child = fork(program, { stdio: ['ignore', 'inherit', 'inherit', 'ipc', 'pipe', 'pipe', stamp.descriptor] });
    // `stdio` is undefined if the process could not be started.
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
    directCalls?.readOwned((chunk) => this.channel.receive(chunk));
    for (const pipe of [calls, events]) pipe?.on('error', () => this.kill());
    this.clients = new ServedClients(this.channel, ports, options);
    this.#commits = new ServedCommits(this.channel, ports, state);
    this.#locks = new ServedLocks(this.channel, ports.commits.advisoryLocks);
    this.#schema = new ServedSchema(this.channel, ports.ddl);
    for (const served of [this.clients, this.#commits, this.#locks, this.#schema]) this.channel.serve(served.calls);
    this.channel.serve(state);
    this.ready = new Promise((resolve) => this.channel.serve(this.#lifecycleCalls(resolve)));
    this.ended = new Promise<string>((resolve) => {
      this.#child.on('exit', (code, signal) => resolve(signal ?? `exit code ${code ?? 0}`));
      this.#child.on('error', (error) => (this.pid === undefined ? resolve(error.message) : this.kill()));
    }).finally(() => this.#onExit());
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  get isReady(): boolean {
    return this.#isReady;
  }

  /** The number of the worker's client connections. */
  get sockets(): number {
    return this.#sockets;
  }

  /** Passes a client's socket to the worker. The caller must not have read from the socket. */
  sendSocket(socket: Socket): void {
    this.#inTransit.set(++this.#lastSocketNumber, socket);
    this.#sockets++;
    this.#child.send(this.#lastSocketNumber, socket, { keepOpen: true });
  }

  /**
   * Ends the worker's sessions. First waits until the worker has received all client sockets. They travel on a separate
   * channel, so the `stop` call could otherwise arrive before them.
   */
  async stop(drain: number): Promise<void> {
    if (this.#inTransit.size > 0)
      await Promise.race([new Promise<void>((resolve) => (this.#onAllArrived = resolve)), this.ended]);
    await this.channel.request('stop', drain);
  }

  /** Called at each periodic check. Returns the number of checks since the worker last reported to the core. */
  countSilence(): number {
    return this.#isReady ? ++this.#silence : 0;
  }

  kill(): void {
    this.#isReady = false;
    if (!this.#child.killed) this.#child.kill('SIGKILL');
  }

  #lifecycleCalls(ready: () => void): LifecycleCalls {
    return {
      ready: () => {
        this.#isReady = !this.#child.killed;
        ready();
      },
      accepted: (number) => {
        this.#inTransit.get(number)?.destroy();
        this.#inTransit.delete(number);
        if (this.#inTransit.size === 0) this.#onAllArrived?.();
      },
      left: () => {
        this.#sockets--;
      },
      report: (report, databases) => {
        this.#silence = 0;
        this.#options.report(report);
        return this.#options.state.readings(databases);
      },
    };
  }

  /**
   * Cleans up after the worker. This must wait for the exit of the process, which until then could still send
   * statements to PostgreSQL.
   */
  #onExit(): void {
    this.#isReady = false;
    this.channel.close(new Error('the worker has exited'));
    for (const socket of this.#inTransit.values()) socket.destroy();
    this.clients.onWorkerExit();
    this.#schema.onWorkerExit();
    // Release the advisory locks last, because the next session to take a lock must see the commits made under it.
    void this.#commits.onWorkerExit().then(() => this.#locks.onWorkerExit());
  }
}
