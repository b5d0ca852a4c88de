/**
 * The file operations that durable storage needs. They are behind an interface, so that tests can substitute a disk
 * that loses unsynced writes.
 */
import { closeSync, fdatasync, fdatasyncSync, ftruncate, open, writeSync } from 'node:fs';
import { mkdir, readdir, readFile, rename, unlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { sync } from '../runtime/durable-file.ts';
import { SyncPace } from './sync-pace.ts';

const fdatasyncAsync = promisify(fdatasync);
const ftruncateAsync = promisify(ftruncate);
const openAsync = promisify(open);

export interface DiskFile {
  /** Writes synchronously. A write to the page cache takes microseconds, less than a trip through the thread pool. */
  write(data: Uint8Array, position: number): void;
  truncate(size: number): Promise<void>;
  /** Flushes all earlier writes to disk. Treat a failure as fatal, because the kernel may have dropped the pages. */
  sync(): Promise<void>;
  /** Like `sync`, but for small writes where latency matters. On a fast disk it bypasses the thread pool. */
  syncSoon(): Promise<void>;
  close(): Promise<void>;
}

/** A file system. The paths of files have the form `directory/name`. */
export interface Disk {
  makeDirectory(path: string): Promise<void>;
  list(directory: string): Promise<string[]>;
  read(path: string): Promise<Uint8Array>;
  /** Opens a file for reading and writing. With `create`, the file is created, or truncated if it exists. */
  open(path: string, create: boolean): Promise<DiskFile>;
  rename(from: string, to: string): Promise<void>;
  remove(path: string): Promise<void>;
  /** Flushes the directory, so that the creation, renaming and removal of its files are durable. */
  syncDirectory(path: string): Promise<void>;
}

class NodeFile implements DiskFile {
  readonly #fd: number;
  readonly #pace = new SyncPace();

  constructor(fd: number) {
    this.#fd = fd;
  }

  write(data: Uint8Array, position: number): void {
    for (let done = 0; done < data.length;) {
      done += writeSync(this.#fd, data, done, data.length - done, position + done);
    }
  }

  truncate(size: number): Promise<void> {
    return ftruncateAsync(this.#fd, size);
  }

  sync(): Promise<void> {
    return fdatasyncAsync(this.#fd);
  }

  // The method is async so that an error from the synchronous call becomes a rejection.
  async syncSoon(): Promise<void> {
    if (!this.#pace.useEventLoop()) return this.sync();
    const begun = performance.now();
    fdatasyncSync(this.#fd);
    this.#pace.recordDuration(performance.now() - begun);
  }

  close(): Promise<void> {
    closeSync(this.#fd);
    return Promise.resolve();
  }
}

export const nodeDisk: Disk = {
  async makeDirectory(path) {
    const created = await mkdir(path, { recursive: true });
    if (created !== undefined) await nodeDisk.syncDirectory(dirname(created));
  },
  list: (directory) => readdir(directory),
  read: (path) => readFile(path),
  open: async (path, create) => new NodeFile(await openAsync(path, create ? 'w+' : 'r+')),
  rename,
  remove: unlink,
  syncDirectory: (path) => sync(join(path, '.')),
};
