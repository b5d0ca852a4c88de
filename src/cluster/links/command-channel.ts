import type { Socket } from 'node:net';
import * as z from 'zod';
import pLimit from 'p-limit';
import { errorCode } from '../../postgres/errors.ts';
import { FrameReader } from './frames.ts';

/** The named operations that one command, such as `pgmm verify`, can run on one node. */
export interface CommandService {
  /** Runs an operation. Its input and result are JSON values, and the service must validate the input. */
  call(operation: string, input?: unknown): Promise<unknown>;
  /** Releases everything that the service has open. An operation may still be running. */
  close(): Promise<void>;
}

/** A failed operation. `code` is a SQLSTATE, UNREACHABLE, a code that the service defines, or ''. */
export class CommandError extends Error {
  override readonly name = 'CommandError';
  readonly code: string;

  constructor(code: string, message: string) {
    super(message);
    this.code = code;
  }
}

/** The error code for a proxy that is stopped, disconnected or too old. An interrupted operation may have run. */
export const UNREACHABLE = 'unreachable';

/** Milliseconds between the empty frames with which each end shows that its process still runs. */
const KEEPALIVE_INTERVAL = 2000;
/** The number of keepalive intervals without received data after which the connection is closed. */
const SILENT_INTERVALS = 10;

const REQUEST = z.object({ operation: z.string(), input: z.unknown().optional() });
const REPLY = z.object({
  result: z.unknown().optional(),
  error: z.object({ code: z.string(), message: z.string() }).optional(),
});

function writeFrame(socket: Socket, text: string): void {
  if (!socket.writable) return;
  const frame = Buffer.allocUnsafe(4 + Buffer.byteLength(text));
  frame.writeUInt32BE(frame.write(text, 4));
  socket.write(frame);
}

/** Delivers the JSON value of each frame. Closes the socket if `onValue` throws, or if the other end falls silent. */
function readFrames(socket: Socket, onValue: (value: unknown) => void): void {
  let silent = 0;
  const timer = setInterval(() => {
    if (++silent > SILENT_INTERVALS) socket.destroy(new Error('the connection timed out'));
    else writeFrame(socket, '');
  }, KEEPALIVE_INTERVAL).unref();
  const reader = new FrameReader((body) => {
    if (body.length > 0) onValue(JSON.parse(body.toString()));
  });
  socket.once('close', () => clearInterval(timer));
  socket.on('data', (chunk: Buffer) => {
    silent = 0;
    try {
      reader.push(chunk);
    } catch (cause) {
      socket.destroy(new Error('could not read a message', { cause }));
    }
  });
}

/** Answers the requests of a CommandChannel. Resolves when the socket has closed, and then the service too. */
export async function serveChannel(socket: Socket, service: CommandService): Promise<void> {
  let isBusy = false;
  const answer = async ({ operation, input }: z.infer<typeof REQUEST>): Promise<void> => {
    isBusy = true;
    try {
      writeFrame(socket, JSON.stringify({ result: await service.call(operation, input) }));
    } catch (error) {
      writeFrame(socket, JSON.stringify({ error: { code: errorCode(error), message: (error as Error).message } }));
    }
    isBusy = false;
  };
  if (!socket.destroyed) {
    readFrames(socket, (value) => {
      if (isBusy) throw new Error('a request arrived before the previous reply');
      void answer(REQUEST.parse(value));
    });
    await new Promise((resolve) => socket.once('close', resolve));
  }
  await service.close();
}

/** A service in another process, reached through an authenticated socket. Its operations run one at a time. */
export class CommandChannel implements CommandService {
  readonly #socket: Socket;
  readonly #closed: Promise<void>;
  readonly #name: string;
  #failure = 'the connection was closed';
  readonly #queue = pLimit(1);
  #onReply: ((reply?: z.infer<typeof REPLY>) => void) | undefined;

  /** `name` describes the other end in error messages. */
  constructor(socket: Socket, name: string) {
    this.#socket = socket;
    this.#name = name;
    socket.on('error', ({ message }) => (this.#failure = message));
    this.#closed = new Promise((resolve) => socket.once('close', resolve)).then(() => this.#onReply?.());
    readFrames(socket, (value) => this.#onReply?.(REPLY.parse(value)));
  }

  call(operation: string, input?: unknown): Promise<unknown> {
    return this.#queue(() => this.#request(operation, input));
  }

  async close(): Promise<void> {
    this.#socket.destroy();
    await this.#closed;
  }

  async #request(operation: string, input: unknown): Promise<unknown> {
    const reply = await new Promise<z.infer<typeof REPLY> | undefined>((resolve) => {
      this.#onReply = resolve;
      if (this.#socket.destroyed) resolve(undefined);
      else writeFrame(this.#socket, JSON.stringify({ operation, input }));
    });
    if (reply === undefined) throw new CommandError(UNREACHABLE, `lost ${this.#name}: ${this.#failure}`);
    if (reply.error !== undefined) throw new CommandError(reply.error.code, reply.error.message);
    return reply.result;
  }
}
