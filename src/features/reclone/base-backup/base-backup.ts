import { randomBytes } from 'node:crypto';
import type { PgError } from '../../../runtime/errors.ts';
import { readDataRow } from '../../../wire/backend-messages.ts';
import { Backend } from '../../../wire/codes.ts';
import { ServerConnection, type ConnectionOptions } from '../../../postgres/connection.ts';
import { FrontendWriter } from '../../../wire/frontend.ts';
import { IncompatibleServer, type CopyPiece, type CopySource } from '../copy-source.ts';
import { TABLESPACES } from './tablespaces.ts';

/** Bytes that are buffered before reading from the server pauses. */
const READ_AHEAD = 4 * 1024 * 1024;
const SLOT_PREFIX = 'pgmm_copy_';
/** BASE_BACKUP's second result set lists the tablespaces and the data directory. This column has their sizes in kB. */
const SIZE_COLUMN = 2;

/**
 * Streams the data directory of a running server through BASE_BACKUP ("Streaming Replication Protocol" in PostgreSQL's
 * manual), with the WAL that makes it consistent and a manifest with checksums. A slow consumer delays only the
 * walsender.
 *
 * The WAL is sent last, so a slot retains it until then. The slot is temporary, so it never outlives the connection.
 *
 * The stream consists of frames `[u32 length][CopyData of BASE_BACKUP]`. BASE_BACKUP does not send the names of
 * tablespaces. If the server has tablespaces, an extra frame therefore comes first: the byte `t`, followed by a JSON
 * array of their OIDs, names and locations.
 */
export class BaseBackup implements CopySource {
  readonly #server: ServerConnection;
  #queue: Buffer[] = [];
  #bytes = 0;
  #resultSets = 0;
  #total = 0;
  /**
   * The frame that lists the tablespaces. It is withheld until BASE_BACKUP sends data, because the receiver needs the
   * total size together with the first frame.
   */
  #tablespaceFrame: Buffer | undefined;
  #ended = false;
  #error: Error | undefined;
  #wake: (() => void) | undefined;

  /**
   * Starts a backup at no more than `rate` bytes per second. `forMajor` is the major version of the receiving server,
   * if known. Rejects with the server's error, or with `IncompatibleServer` if the versions differ.
   */
  static async begin(options: ConnectionOptions, rate: number, forMajor?: number): Promise<BaseBackup> {
    const server = await ServerConnection.connect({ ...options, replication: true });
    try {
      const major = Math.floor(server.serverVersion / 10_000);
      if (forMajor !== undefined && forMajor !== major)
        throw new IncompatibleServer(
          `it runs PostgreSQL ${major}, and a physical copy for PostgreSQL ${forMajor} is needed`,
        );
      // Checkpoint first: the slot retains all WAL since the latest checkpoint, and that WAL counts towards
      // max_slot_wal_keep_size.
      await server.query('CHECKPOINT');
      const slot = `${SLOT_PREFIX}${randomBytes(8).toString('hex')}`;
      await server.query(`CREATE_REPLICATION_SLOT ${slot} TEMPORARY PHYSICAL (RESERVE_WAL true)`);
      const tablespaces = await server.query(TABLESPACES);
      return new BaseBackup(server, rate, tablespaces);
    } catch (error) {
      server.destroy();
      throw error;
    }
  }

  private constructor(server: ServerConnection, rate: number, tablespaces: readonly (readonly (string | null)[])[]) {
    this.#server = server;
    if (tablespaces.length > 0) this.#tablespaceFrame = Buffer.from(`t${JSON.stringify(tablespaces)}`);
    const kilobytes = Math.min(1024 * 1024, Math.max(32, Math.floor(rate / 1024)));
    const command =
      "BASE_BACKUP (LABEL 'pgmm', PROGRESS, CHECKPOINT 'fast', WAL, WAIT 0, MANIFEST 'yes', " +
      `MANIFEST_CHECKSUMS 'SHA256', MAX_RATE ${kilobytes})`;
    server.request(new FrontendWriter().query(command).take(), {
      message: (type, bytes, start, end) => this.#message(type, bytes, start, end),
      done: (error) => this.#done(error),
    });
  }

  #message(type: number, bytes: Buffer, start: number, end: number): void {
    if (type === Backend.rowDescription) this.#resultSets += 1;
    else if (type === Backend.dataRow && this.#resultSets === 2)
      this.#total += Number(readDataRow(bytes.subarray(start, end))[SIZE_COLUMN] ?? 0) * 1024;
    else if (type === Backend.copyData) {
      if (this.#tablespaceFrame !== undefined) this.#push(this.#tablespaceFrame);
      this.#tablespaceFrame = undefined;
      this.#push(bytes.subarray(start + 5, end));
    }
  }

  #push(data: Buffer): void {
    const frame = Buffer.allocUnsafe(4 + data.length);
    frame.writeUInt32BE(data.length);
    data.copy(frame, 4);
    this.#queue.push(frame);
    this.#bytes += frame.length;
    if (this.#bytes > READ_AHEAD) this.#server.pause();
    this.#wake?.();
  }

  #done(error: PgError | undefined): void {
    if (error !== undefined) this.#fail(error);
    this.#ended = true;
    this.#server.end();
    this.#wake?.();
  }

  #fail(error: Error): void {
    this.#error ??= error;
    this.#server.destroy();
    this.#wake?.();
  }

  /** Returns the next piece, of about `limit` bytes. After a failure, every call rejects with that error. */
  async take(limit: number): Promise<CopyPiece> {
    while (this.#queue.length === 0 && !this.#ended && this.#error === undefined) {
      await new Promise<void>((resolve) => (this.#wake = resolve));
      this.#wake = undefined;
    }
    if (this.#error !== undefined) throw this.#error;
    const taken: Buffer[] = [];
    let size = 0;
    for (let next = this.#queue.shift(); next !== undefined; next = size < limit ? this.#queue.shift() : undefined) {
      taken.push(next);
      size += next.length;
    }
    this.#bytes -= size;
    if (this.#bytes < READ_AHEAD) this.#server.resume();
    return { bytes: Buffer.concat(taken), end: this.#ended && this.#queue.length === 0, total: this.#total };
  }

  stop(): void {
    this.#fail(new Error('the copy was abandoned'));
  }
}
