import { mkdir, open, rm, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { assert } from '../../runtime/assert.ts';
import { isDiskFull, PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';

export interface Piece {
  readonly bytes: Buffer;
  /** Whether this is the transaction's last piece. */
  readonly last: boolean;
}

/** A transaction's changes. They stay in memory until they exceed a limit, and then spill to a file. */
interface Spooled {
  /** The path of the spool file; empty until the file is created. */
  path: string;
  parts: Buffer[];
  length: number;
  /** Bytes that can be read from the file. */
  written: number;
  file: FileHandle | undefined;
  /** Whether any bytes have been written to the file, or are queued for it. */
  spilled: boolean;
  /**
   * The number of truncations that wait for queued file writes. The file must not be read until this is 0, because
   * `written` may still count bytes that are being discarded.
   */
  rewinding: number;
  /** The chain of queued file writes, which run one at a time. A failed write sets `failure`. */
  writing: Promise<void>;
  complete: boolean;
  /**
   * The number of bytes that may be read before the transaction is complete. Later bytes may still be truncated.
   * Undefined until `offer` is called.
   */
  offered: number | undefined;
  failure: PgError | undefined;
  readers: (() => void)[];
}

export interface SpoolOptions {
  readonly directory: string;
  /** The maximum size in bytes of a transaction that stays in memory. */
  readonly inline: number;
  /** The memory limit in bytes for all transactions together. Above it, small transactions spill to files too. */
  readonly memory: number;
}

/** The number of bytes that are buffered before they are written to the file. */
const WRITE_SIZE = 1 << 20;
/**
 * A read that has waited this many milliseconds for the decoder returns no bytes, so that the reader does not time out.
 */
const EMPTY_PIECE_DELAY = 50;

const EMPTY_PIECE: Piece = { bytes: Buffer.alloc(0), last: false };

/**
 * The error for a transaction whose decoding was interrupted. The transaction itself is valid, so its client gets
 * 40001, which applications retry.
 */
const INTERRUPTED = new PgError('40001', 'their decoding was interrupted');

/**
 * Stores the changes of this node's prepared transactions until they are released: small transactions in memory, and
 * large ones in files under data_dir. Several readers can read at their own pace, even while the transaction is still
 * being decoded. The files need not survive a restart of the proxy, which ends the epoch of their transactions.
 */
export class TransactionSpool {
  readonly #options: SpoolOptions;
  readonly #transactions = new Map<Gid, Spooled>();
  #inMemory = 0;
  #count = 0;
  /** The removals of the files of released transactions that are in progress. */
  readonly #drops = new Set<Promise<void>>();
  #isClosed = false;

  private constructor(options: SpoolOptions) {
    this.#options = options;
  }

  /** Creates the spool. Deletes the files of earlier runs, which are no longer needed. */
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

  /** Begins to store a transaction. If the spool already has changes for this gid, `interrupt` is called first. */
  begin(gid: Gid): void {
    if (this.#isClosed || !this.#freeGid(gid)) return;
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
   * Begins a transaction whose gid is not known yet, and returns a unique provisional name. The transaction ID cannot
   * serve as the name: PostgreSQL 15 announces a streamed transaction to the decoders of all databases, so several
   * decoders would use the same name.
   */
  beginUnnamed(): Gid {
    const name = `streamed:${++this.#count}` as Gid;
    this.begin(name);
    return name;
  }

  /** Replaces a transaction's provisional name with its gid. */
  rename(from: Gid, to: Gid): void {
    const t = this.#transactions.get(from);
    if (t === undefined || from === to) return;
    if (!this.#freeGid(to)) return this.release(from);
    this.#transactions.delete(from);
    this.#transactions.set(to, t);
  }

  /** Lets readers read the first `length` bytes of an incomplete transaction. These bytes must never be truncated. */
  offer(gid: Gid, length: number): void {
    const t = this.#transactions.get(gid);
    if (t === undefined) return;
    t.offered = length;
    if (t.spilled) this.#wake(t);
    else this.#write(gid, t);
  }

  /** Writes the bytes that are in memory to the file, so that they can be read before the transaction is complete. */
  spill(gid: Gid): void {
    const t = this.#transactions.get(gid);
    if (t !== undefined) this.#write(gid, t);
  }

  /**
   * Discards a transaction whose decoding was interrupted, so that it can be decoded again. But if readers may already
   * have part of it, marks it as failed: a second decoding may produce different bytes, which would not fit that part.
   */
  interrupt(gid: Gid): void {
    if (this.#transactions.get(gid)?.offered === undefined) this.release(gid);
    else this.fail(gid, INTERRUPTED);
  }

  /**
   * Discards any changes stored under this gid. Returns false if readers may already have some of them; the transaction
   * then stays in the spool, marked as failed.
   */
  #freeGid(gid: Gid): boolean {
    this.interrupt(gid);
    return !this.#transactions.has(gid);
  }

  /** Discards all but the first `length` bytes of a transaction. Bytes that `offer` has made readable must remain. */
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
    // Move the file position back only after the queued writes. Later writes then overwrite the discarded bytes.
    t.writing = t.writing.then(() => {
      t.written = Math.min(t.written, length);
      t.rewinding -= 1;
      this.#wake(t);
    });
  }

  /** Appends bytes. Returns false if too many are waiting to be written; the caller should then await `settled`. */
  append(gid: Gid, bytes: Buffer): boolean {
    const t = this.#transactions.get(gid);
    if (t === undefined || t.failure !== undefined) return true;
    t.parts.push(bytes);
    t.length += bytes.length;
    this.#inMemory += bytes.length;
    const unwritten = t.length - t.written;
    if (t.length <= this.#options.inline && this.#inMemory <= this.#options.memory) return true;
    if (unwritten >= WRITE_SIZE) this.#write(gid, t);
    return unwritten < 8 * WRITE_SIZE;
  }

  /**
   * Marks a transaction as complete, and returns its bytes if they are all in memory. Returns undefined for a failed
   * transaction, so that readers call `read` and get the error.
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

  /** Marks a transaction as failed. Further bytes are ignored, and readers get the error. */
  fail(gid: Gid, error: PgError): void {
    const t = this.#transactions.get(gid);
    if (t === undefined) return;
    t.failure ??= error;
    this.#wake(t);
  }

  /** Returns the bytes of a transaction's changes so far, or 0 if the transaction is not stored. */
  lengthOf(gid: Gid): number {
    return this.#transactions.get(gid)?.length ?? 0;
  }

  failureOf(gid: Gid): PgError | undefined {
    return this.#transactions.get(gid)?.failure;
  }

  /**
   * Waits for the transaction's queued file writes. Rejects if the transaction has failed, so that it can be aborted.
   */
  async settled(gid: Gid): Promise<void> {
    const t = this.#transactions.get(gid);
    if (t === undefined) return;
    await t.writing;
    if (t.failure !== undefined) throw t.failure;
  }

  /**
   * Reads up to `limit` bytes from `offset`, and waits if none are available yet. Rejects if the transaction has failed
   * or was released.
   */
  async read(gid: Gid, offset: number, limit: number): Promise<Piece> {
    for (const begun = performance.now(); ;) {
      const t = this.#transactions.get(gid);
      if (t === undefined) throw new Error('they are no longer stored');
      if (t.failure !== undefined) throw t.failure;
      if (!t.spilled && t.complete && t.parts.length === 1) {
        const bytes = t.parts[0].subarray(offset, offset + limit);
        return { bytes, last: offset + bytes.length === t.length };
      }
      const stable = t.complete ? t.written : Math.min(t.written, t.offered ?? t.written);
      const available = t.rewinding > 0 ? 0 : Math.min(limit, stable - offset);
      if (t.file !== undefined && t.rewinding === 0 && (available > 0 || (t.complete && offset === t.length))) {
        const bytes = Buffer.allocUnsafe(Math.max(available, 0));
        const { bytesRead } = await t.file.read(bytes, 0, bytes.length, offset);
        if (bytesRead === 0 && bytes.length > 0) throw new PgError('58030', 'the spool file is truncated');
        return { bytes: bytes.subarray(0, bytesRead), last: t.complete && offset + bytesRead === t.length };
      }
      if (t.offered !== undefined && performance.now() >= begun + EMPTY_PIECE_DELAY) return EMPTY_PIECE;
      await this.#changed(t);
    }
  }

  /** Yields the bytes after `from` that have been appended so far, even if the transaction is not complete. */
  async *appended(gid: Gid, from: number): AsyncIterable<Buffer> {
    const t = this.#transactions.get(gid);
    if (t === undefined) throw new Error('its changes are no longer stored');
    const parts = [...t.parts];
    const spilled = parts.reduce((rest, { length }) => rest - length, t.length);
    assert(from <= spilled, 'the spool is read from an offset that is not in its file');
    await this.settled(gid);
    for (let at = from; at < spilled;) {
      const bytes = Buffer.allocUnsafe(Math.min(WRITE_SIZE, spilled - at));
      const { bytesRead = 0 } = (await t.file?.read(bytes, 0, bytes.length, at)) ?? {};
      if (bytesRead === 0) throw new PgError('58030', 'the spool file is truncated');
      at += bytesRead;
      yield bytes.subarray(0, bytesRead);
    }
    yield* parts;
  }

  #changed(t: Spooled): Promise<void> {
    return new Promise((resolve) => {
      const timer = t.offered === undefined ? undefined : setTimeout(() => this.#wake(t), EMPTY_PIECE_DELAY);
      t.readers.push(() => {
        // A timer that is left would wake all readers, and each would set another timer.
        clearTimeout(timer);
        resolve();
      });
    });
  }

  release(gid: Gid): void {
    const t = this.#transactions.get(gid);
    if (t === undefined) return;
    this.#transactions.delete(gid);
    this.#inMemory -= t.parts.reduce((sum, part) => sum + part.length, 0);
    this.#wake(t);
    if (!t.spilled) return;
    const drop = t.writing.then(() => this.#drop(t)).finally(() => this.#drops.delete(drop));
    this.#drops.add(drop);
  }

  /** Releases all transactions, and stores no more. Node.js ends a process whose open file is garbage collected. */
  async close(): Promise<void> {
    this.#isClosed = true;
    for (const gid of this.#transactions.keys()) this.release(gid);
    await Promise.all(this.#drops);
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
          // The counter makes the path unique: a file from an earlier decoding of the same gid may still be in use.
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

/** Writes all buffers, and returns the number of bytes. Takes a single thread pool call unless the write is partial. */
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

/** Converts a file error into an error for the client. A full disk fails only the transaction being written. */
function spoolFailure(error: Error): PgError {
  const full = isDiskFull(error);
  return new PgError(full ? '53100' : '58030', `could not store the changes of a large transaction: ${error.message}`, {
    ...(full && { hint: 'Free disk space under data_dir on the node where the transaction ran.' }),
  });
}
