import { readSync, writeSync } from 'node:fs';
import { Socket } from 'node:net';
import { DESCRIPTORS } from '../calls.ts';
import type { ToCore } from '../calls.ts';
import { Channel } from '../channel.ts';
import { decodeBody, HEADER_SIZE } from '../frames.ts';

export interface CoreEvents {
  /** Called when data from the core has arrived, before it is processed. */
  readonly onData: () => void;
  /**
   * Ends the worker, which cannot continue after its channel has failed. `error` is undefined if the core has exited.
   */
  readonly lost: (error?: unknown) => never;
}

/** The error codes that mean that the other end of a pipe is closed. */
const CLOSED = ['EPIPE', 'ECONNRESET'];

/** Opens a worker's channel to the core, its parent process. */
export function connectToCore({ onData, lost }: CoreEvents): ToCore {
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
        return decodeBody(read(read(HEADER_SIZE).readUInt32BE()));
      } catch (error) {
        return failed(error);
      }
    },
    failed,
  });
  new Socket({ fd: DESCRIPTORS.events, readable: true, writable: false })
    .on('data', (chunk: Buffer) => {
      onData();
      core.receive(chunk);
    })
    .on('error', failed)
    .on('close', () => lost());
  return core;
}
