import type { RemoteSource } from '../replication/apply/pieces.ts';
import { PgError } from '../runtime/errors.ts';
import type { Gid, NodeId } from '../runtime/ids.ts';
import type { Chunk, PeerMessage } from './messages.ts';

interface Waiting {
  readonly from: NodeId;
  readonly offset: number;
  resolve(piece: { bytes: Uint8Array; last: boolean }): void;
  reject(error: Error): void;
  readonly timer: NodeJS.Timeout;
}

/**
 * Fetches the changes of large transactions from their origin. The replaying node pulls one piece at a time, so neither
 * side keeps more than a piece in memory, and a slow replay delays nothing else on the link.
 */
export class RemoteChanges {
  readonly #waiting = new Map<Gid, Waiting>();
  readonly #send: (to: NodeId, message: PeerMessage) => boolean;
  readonly #timeout: number;

  /** `timeout` limits the wait for one piece, in milliseconds. */
  constructor(send: (to: NodeId, message: PeerMessage) => boolean, timeout: number) {
    this.#send = send;
    this.#timeout = timeout;
  }

  source(gid: Gid, from: NodeId): RemoteSource {
    return { type: 'remote', read: (offset, limit) => this.#read(gid, from, offset, limit) };
  }

  #read(gid: Gid, from: NodeId, offset: number, limit: number): Promise<{ bytes: Uint8Array; last: boolean }> {
    // A head start does not wait for its last read, whose timer would fail this one.
    this.#fail(gid, 'the changes were requested again');
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => this.#fail(gid, `node ${from} did not send changes in time`), this.#timeout);
      this.#waiting.set(gid, { from, offset, resolve, reject, timer });
      if (!this.#send(from, { t: 'fetch', gid, offset, limit })) this.#fail(gid, `no link to node ${from}`);
    });
  }

  onChunk(from: NodeId, chunk: Chunk): void {
    const waiting = this.#waiting.get(chunk.gid);
    if (waiting === undefined || waiting.from !== from || waiting.offset !== chunk.offset) return;
    if (chunk.error !== undefined) return this.#fail(chunk.gid, chunk.error, chunk.sqlstate);
    clearTimeout(waiting.timer);
    this.#waiting.delete(chunk.gid);
    waiting.resolve({ bytes: chunk.bytes, last: chunk.last });
  }

  #fail(gid: Gid, reason: string, sqlstate?: string): void {
    const waiting = this.#waiting.get(gid);
    if (waiting === undefined) return;
    clearTimeout(waiting.timer);
    this.#waiting.delete(gid);
    waiting.reject(sqlstate === undefined ? new Error(reason) : new PgError(sqlstate, reason));
  }

  /** Rejects the pending read of a transaction that has ended. */
  drop(gid: Gid): void {
    this.#fail(gid, 'the transaction has ended');
  }
}
