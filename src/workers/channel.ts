import { encodeFrame, FrameReader } from './frames.ts';

type Call = (...args: never[]) => unknown;
type Calls<Side> = Record<keyof Side, Call>;

type Result = readonly [isDone: true, value: unknown] | readonly [isDone: false, error: Error];

type Message =
  | readonly [type: 'notify' | 'ask', name: string, args: unknown[]]
  | readonly [type: 'request', name: string, args: unknown[], number: number]
  | readonly [type: 'reply', number: number, result: Result];

export interface ChannelTransport {
  /** Sends a frame. The transport must preserve the order of frames. */
  readonly send: (frame: Buffer) => void;
  /** Sends the reply to a synchronous call, bypassing all other frames. Only the core provides this function. */
  readonly answer?: (frame: Buffer) => void;
  /** Blocks until the reply to a synchronous call arrives. Only a worker provides this function. */
  readonly awaitAnswer?: () => unknown;
  /** Called when a one-way call throws or a frame cannot be transferred. The two sides are then out of sync. */
  readonly failed: (error: unknown) => void;
}

/**
 * Remote calls between the core and one worker. Calls run in the order in which they were made. The calls of one
 * event-loop iteration travel in one frame, so the other side receives all of them or none. Only `callSync` flushes the
 * queue before the iteration ends.
 */
export class Channel<Own extends Calls<Own>, Other extends Calls<Other>> {
  readonly #transport: ChannelTransport;
  readonly #reader = new FrameReader();
  readonly #calls = new Map<string, Call>();
  readonly #requests = new Map<number, (result: Result) => void>();
  #queue: Message[] = [];
  #number = 0;
  #closed: Error | undefined;

  constructor(transport: ChannelTransport) {
    this.#transport = transport;
  }

  /** Registers functions that the other side may call. */
  serve(calls: Partial<Own>): void {
    for (const [name, call] of Object.entries(calls)) this.#calls.set(name, call as Call);
  }

  /** Makes a one-way call, which has no reply. */
  notify<Name extends keyof Other & string>(name: Name, ...args: Parameters<Other[Name]>): void {
    this.#enqueue(['notify', name, args]);
  }

  /** Makes an asynchronous call. Rejects if the called function throws or the channel is closed. */
  request<Name extends keyof Other & string>(
    name: Name,
    ...args: Parameters<Other[Name]>
  ): Promise<Awaited<ReturnType<Other[Name]>>> {
    return new Promise((resolve, reject) => {
      if (this.#closed !== undefined) return reject(this.#closed);
      this.#requests.set(++this.#number, (result) =>
        result[0] ? resolve(result[1] as Awaited<ReturnType<Other[Name]>>) : reject(result[1]),
      );
      this.#enqueue(['request', name, args, this.#number]);
    });
  }

  /**
   * Makes a call that blocks the whole process. The reply may overtake messages that the other side has sent earlier.
   */
  callSync<Name extends keyof Other & string>(name: Name, ...args: Parameters<Other[Name]>): ReturnType<Other[Name]> {
    const { awaitAnswer } = this.#transport;
    if (awaitAnswer === undefined) throw new Error(`cannot call ${name} synchronously from this side`);
    this.#queue.push(['ask', name, args]);
    this.#flush();
    const result = awaitAnswer() as Result;
    if (!result[0]) throw result[1];
    return result[1] as ReturnType<Other[Name]>;
  }

  /** Processes bytes received from the other side. */
  receive(chunk: Buffer): void {
    try {
      for (const frame of this.#reader.push(chunk) as Message[][]) for (const message of frame) this.#dispatch(message);
    } catch (error) {
      this.#transport.failed(error);
    }
  }

  /** Stops sending and executing calls. Pending and future requests are rejected with `reason`. */
  close(reason: Error): void {
    this.#closed ??= reason;
    this.#queue = [];
    for (const settle of this.#requests.values()) settle([false, reason]);
    this.#requests.clear();
  }

  #dispatch(message: Message): void {
    if (this.#closed !== undefined) return;
    switch (message[0]) {
      case 'notify':
        this.#call(message[1], message[2]);
        return;
      case 'ask':
        return this.#transport.answer?.(encodeFrame(this.#attempt(message[1], message[2])));
      case 'request':
        return this.#reply(message[3], this.#attempt(message[1], message[2]));
      case 'reply':
        this.#requests.get(message[1])?.(message[2]);
        this.#requests.delete(message[1]);
    }
  }

  #reply(number: number, result: Result): void {
    if (!(result[1] instanceof Promise)) return this.#enqueue(['reply', number, result]);
    result[1].then(
      (value) => this.#enqueue(['reply', number, [true, value]]),
      (error: unknown) => this.#enqueue(['reply', number, failure(error)]),
    );
  }

  #attempt(name: string, args: unknown[]): Result {
    try {
      return [true, this.#call(name, args)];
    } catch (error) {
      return failure(error);
    }
  }

  #call(name: string, args: unknown[]): unknown {
    const call = this.#calls.get(name);
    if (call === undefined) throw new Error(`no handler is registered for call ${name}`);
    return call(...(args as never[]));
  }

  #enqueue(message: Message): void {
    if (this.#closed === undefined && this.#queue.push(message) === 1) setImmediate(() => this.#flush());
  }

  #flush(): void {
    const frame = this.#queue;
    if (frame.length === 0) return;
    this.#queue = [];
    try {
      this.#transport.send(encodeFrame(frame));
    } catch (error) {
      this.#transport.failed(error);
    }
  }
}

const failure = (error: unknown): Result => [false, error instanceof Error ? error : new Error(String(error))];
