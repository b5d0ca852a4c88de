import { mkdir, open, rm, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { isDiskFull, PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';

export interface Piece {
  readonly bytes: Buffer;
  /** Nothing follows. */
  readonly last: boolean;
}

/** A transaction's changes; in memory until they pass the limit, then in a file. */
interface Spooled {
  /** Of the file, once there is one. */
  path: string;
  parts: Buffer[];
  length: number;
  /** Bytes that can be read from the file. */
  written: number;
  file: FileHandle | undefined;
  /** Some of it is in the file, or on its way there. */
  spilled: boolean;
  /** So many times bytes are to be taken back that are still in the file, up to `written`. */
  rewinding: number;
  /** Writes one after the other; rejects with the first failure. */
  writing: Promise<void>;
  complete: boolean;
  /** Bytes that readers may have before it is complete, where the others may yet be taken back. */
  offered: number | undefined;
  failure: PgError | undefined;
  readers: (() => void)[];
}

export interface SpoolOptions {
  readonly directory: string;
  /** Bytes up to which a transaction stays in memory. */
  readonly inline: number;
  /** Bytes of all transactions in memory together, above which also smaller ones go to files. */
  readonly memory: number;
}

/** Bytes that are gathered before they are written to the file. */
const WRITE_SIZE = 1 << 20;
/**
 * Milliseconds after which a reader that waits for the decoder is given an empty piece, so that its own patience lasts.
 */
const NOTHING_YET = 50;

const NOTHING: Piece = { bytes: Buffer.alloc(0), last: false };

/** Nothing is wrong with the transaction, so its client is told what every application tries again. */
const INTERRUPTED = new PgError('40001', 'their decoding was interrupted');

/**
 * Keeps the changes of this node's own prepared transactions until nobody needs them: small ones in memory, large ones
 * in files under data_dir, which are gone after a restart, as is the need for them (a new run has a new epoch). Several
 * readers read at their own pace, also while the transaction is still coming in.
 */
export class TransactionSpool {
  readonly #options: SpoolOptions;
  readonly #transactions = new Map<Gid, Spooled>();
  #inMemory = 0;
  #count = 0;

  private constructor(options: SpoolOptions) {
    this.#options = options;
  }

  /** Empties the directory: nothing of an earlier run is needed. */
  static async open(options: SpoolOptions): Promise<TransactionSpool> {
    await rm(options.directory, { recursive: true, force: true });
    await mkdir(options.directory, { recursive: true, mode: 0o700 });
    return new TransactionSpool(options);
  }

  /** Bytes in memory and in files, for metrics. */
  get usage(): { memory: number; disk: number } {
    let disk = 0;
    for (const { written } of this.#transactions.values()) disk += written;
    return { memory: this.#inMemory, disk };
  }

  /** Begins a transaction anew: what an interrupted decoding left of it is dropped. */
  begin(gid: Gid): void {
    if (!this.#makeWay(gid)) return;
    this.#transactions.set(gid, {
      path: '',
      parts: [],
      length: 0,
      written: 0,
      file: undefined,
      spilled: false,
      rewinding: 0,
      writing: Promise.resolve(),
      complete: false,
      offered: undefined,
      failure: undefined,
      readers: [],
    });
  }

  /**
   * Begins a transaction whose gid is not known yet, and returns a provisional name that no other caller gets. A
   * transaction ID is no such name: PostgreSQL 15 sends empty blocks of a transaction to the decoders of all databases.
   */
  beginUnnamed(): Gid {
    const name = `streamed:${++this.#count}` as Gid;
    this.begin(name);
    return name;
  }

  /** Gives what came in under a provisional name its own. */
  rename(from: Gid, to: Gid): void {
    const t = this.#transactions.get(from);
    if (t === undefined || from === to) return;
    if (!this.#makeWay(to)) return this.release(from);
    this.#transactions.delete(from);
    this.#transactions.set(to, t);
  }

  /** Lets readers have its first bytes, which will not be taken back. */
  offer(gid: Gid, length: number): void {
    const t = this.#transactions.get(gid);
    if (t === undefined) return;
    t.offered = length;
    if (t.spilled) this.#wake(t);
    else this.#write(gid, t);
  }

  /**
   * Decoded again it may be other bytes, which must not follow those that a reader has: so one that was offered has
   * failed.
   */
  interrupt(gid: Gid): void {
    if (this.#transactions.get(gid)?.offered === undefined) this.release(gid);
    else this.fail(gid, INTERRUPTED);
  }

  /** For another decoding of it. False where the one before stays, as failed. */
  #makeWay(gid: Gid): boolean {
    this.interrupt(gid);
    return !this.#transactions.has(gid);
  }

  /** Takes back all but the first so many bytes, and none that were offered. */
  truncate(gid: Gid, length: number): void {
    const t = this.#transactions.get(gid);
    if (t === undefined || t.failure === INTERRUPTED || length >= t.length) return;
    const parts = Buffer.concat(t.parts);
    const spilled = t.length - parts.length;
    const kept = parts.subarray(0, Math.max(length - spilled, 0));
    this.#inMemory -= parts.length - kept.length;
    t.parts = kept.length > 0 ? [kept] : [];
    t.length = length;
    if (length >= spilled) return;
    t.rewinding += 1;
    // What is being written comes first; the next bytes take its place.
    t.writing = t.writing.then(() => {
      t.written = Math.min(t.written, length);
      t.rewinding -= 1;
    });
  }

  /** Adds bytes. False when so much waits for the disk that the caller should wait for `settled`. */
  append(gid: Gid, bytes: Buffer): boolean {
    const t = this.#transactions.get(gid);
    if (t === undefined || t.failure !== undefined) return true;
    t.parts.push(bytes);
    t.length += bytes.length;
    this.#inMemory += bytes.length;
    const held = t.length - t.written;
    if (t.length <= this.#options.inline && this.#inMemory <= this.#options.memory) return true;
    if (held >= WRITE_SIZE) this.#write(gid, t);
    return held < 8 * WRITE_SIZE;
  }

  /**
   * Everything is here. Gives the bytes when they are in memory as a whole; never those of a transaction that failed,
   * which readers are to hear of.
   */
  complete(gid: Gid): Buffer | undefined {
    const t = this.#transactions.get(gid);
    if (t === undefined) return undefined;
    t.complete = true;
    if (t.failure !== undefined) return undefined;
    if (
      !t.spilled &&
      t.parts.length > 0 &&
      t.length <= this.#options.inline &&
      this.#inMemory <= this.#options.memory
    ) {
      const all = t.parts.length === 1 ? t.parts[0] : Buffer.concat(t.parts);
      t.parts = [all];
      return all;
    }
    this.#write(gid, t);
    return undefined;
  }

  /** What there is of it is not all, and no more comes: readers get the error. */
  fail(gid: Gid, error: PgError): void {
    const t = this.#transactions.get(gid);
    if (t === undefined) return;
    t.failure ??= error;
    this.#wake(t);
  }

  failureOf(gid: Gid): PgError | undefined {
    return this.#transactions.get(gid)?.failure;
  }

  /** Waits for the disk. Rejects when it failed, so that the transaction can be given up. */
  async settled(gid: Gid): Promise<void> {
    const t = this.#transactions.get(gid);
    if (t === undefined) return;
    await t.writing;
    if (t.failure !== undefined) throw t.failure;
  }

  /** Up to `limit` bytes from `offset`; waits while the reader is ahead of what came in. Rejects once it's released. */
  async read(gid: Gid, offset: number, limit: number): Promise<Piece> {
    for (const begun = performance.now(); ;) {
      const t = this.#transactions.get(gid);
      if (t === undefined) throw new Error('they are no longer stored');
      if (t.failure !== undefined) throw t.failure;
      if (!t.spilled && t.complete && t.parts.length === 1) {
        const bytes = t.parts[0].subarray(offset, offset + limit);
        return { bytes, last: offset + bytes.length === t.length };
      }
      const firm = t.complete ? t.written : Math.min(t.written, t.offered ?? t.written);
      const available = t.rewinding > 0 ? 0 : Math.min(limit, firm - offset);
      if (t.file !== undefined && t.rewinding === 0 && (available > 0 || (t.complete && offset === t.length))) {
        const bytes = Buffer.allocUnsafe(Math.max(available, 0));
        const { bytesRead } = await t.file.read(bytes, 0, bytes.length, offset);
        if (bytesRead === 0 && bytes.length > 0) throw new PgError('58030', 'the spool file is truncated');
        return { bytes: bytes.subarray(0, bytesRead), last: t.complete && offset + bytesRead === t.length };
      }
      if (t.offered !== undefined && performance.now() >= begun + NOTHING_YET) return NOTHING;
      await this.#changed(t);
    }
  }

  #changed(t: Spooled): Promise<void> {
    return new Promise((resolve) => {
      t.readers.push(resolve);
      if (t.offered !== undefined) setTimeout(() => this.#wake(t), NOTHING_YET);
    });
  }

  release(gid: Gid): void {
    const t = this.#transactions.get(gid);
    if (t === undefined) return;
    this.#transactions.delete(gid);
    this.#inMemory -= t.parts.reduce((sum, part) => sum + part.length, 0);
    this.#wake(t);
    void t.writing.then(() => this.#drop(t));
  }

  async #drop(t: Spooled): Promise<void> {
    if (t.file === undefined) return;
    await t.file.close();
    await rm(t.path, { force: true });
  }

  #write(gid: Gid, t: Spooled): void {
    const { parts } = t;
    t.parts = [];
    t.spilled = true;
    for (const { length } of parts) this.#inMemory -= length;
    t.writing = t.writing
      .then(async () => {
        if (t.failure !== undefined) return;
        if (t.file === undefined) {
          // One that is begun anew may still be being written under its old name.
          t.path = join(this.#options.directory, `${gid.replaceAll(':', '-')}.${++this.#count}`);
          t.file = await open(t.path, 'wx+', 0o600);
        }
        t.written += await writeAll(t.file, parts, t.written);
      })
      .catch((error: unknown) => {
        t.failure = spoolFailure(error as NodeJS.ErrnoException);
      })
      .finally(() => this.#wake(t));
  }

  #wake(t: Spooled): void {
    for (const wake of t.readers.splice(0)) wake();
  }
}

/** In one trip through the thread pool, unless the disk takes less. Answers how many bytes it was. */
async function writeAll(file: FileHandle, parts: readonly Buffer[], position: number): Promise<number> {
  let written = parts.length === 0 ? 0 : (await file.writev(parts, position)).bytesWritten;
  let end = 0;
  for (const bytes of parts) {
    end += bytes.length;
    while (written < end)
      written += (await file.write(bytes, bytes.length - (end - written), end - written, position + written))
        .bytesWritten;
  }
  return written;
}

/** A full disk ends the transaction that filled it, and nothing else. */
function spoolFailure(error: Error): PgError {
  const full = isDiskFull(error);
  return new PgError(full ? '53100' : '58030', `could not store the changes of a large transaction: ${error.message}`, {
    ...(full && { hint: 'Free disk space under data_dir on the node where the transaction ran.' }),
  });
}
