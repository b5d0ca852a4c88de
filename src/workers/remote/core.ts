import { readSync, writeSync } from 'node:fs';
import { Socket } from 'node:net';
import { DESCRIPTORS } from '../calls.ts';
import type { ToCore } from '../calls.ts';
import { Channel } from '../channel.ts';
import { decodeBody, HEADER } from '../frames.ts';

export interface CoreEvents {
  /** Something of the core's is about to be dealt with. */
  readonly heard: () => void;
  /** A worker can't go on without its core, nor when the two don't agree. Undefined: the core has ended. */
  readonly lost: (error?: unknown) => never;
}

/** How the other end of a pipe is found closed. */
const CLOSED = ['EPIPE', 'ECONNRESET'];

/** A worker's channel to the process that has started it. */
export function connectToCore({ heard, lost }: CoreEvents): ToCore {
  const failed = (error: unknown): never =>
    lost(CLOSED.includes((error as NodeJS.ErrnoException).code ?? '') ? undefined : error);
  const read = (length: number): Buffer => {
    const bytes = Buffer.allocUnsafe(length);
    for (let at = 0; at < length;) at += readSync(DESCRIPTORS.calls, bytes, at, length - at, null) || lost();
    return bytes;
  };
  const core: ToCore = new Channel({
    send: (frame) => {
      for (let at = 0; at < frame.length;) at += writeSync(DESCRIPTORS.calls, frame, at);
    },
    awaitAnswer: () => {
      try {
        return decodeBody(read(read(HEADER).readUInt32BE()));
      } catch (error) {
        return failed(error);
      }
    },
    failed,
  });
  new Socket({ fd: DESCRIPTORS.events, readable: true, writable: false })
    .on('data', (chunk: Buffer) => {
      heard();
      core.receive(chunk);
    })
    .on('error', failed)
    .on('close', () => lost());
  return core;
}
