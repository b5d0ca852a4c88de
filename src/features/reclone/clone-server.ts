import type { CloneRequest, CloneSender } from '../../cluster/ports.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { CopyPiece, CopySource } from './copy-source.ts';
import type { CopyRequest } from '../../cluster/messages.ts';

/** Milliseconds without a request after which a copy is abandoned. */
const IDLE_TIMEOUT = 60_000;

interface Transfer {
  readonly source: CopySource;
  position: number;
  idle: NodeJS.Timeout | undefined;
}

/** The donor's side of a reclone. Keeps one copy in progress for each requesting node, and sends pieces on demand. */
export class CloneServer implements CloneSender {
  readonly #begin: (request: Partial<CopyRequest>) => Promise<CopySource>;
  readonly #transfers = new Map<NodeId, Transfer>();

  constructor(begin: (request: Partial<CopyRequest>) => Promise<CopySource>) {
    this.#begin = begin;
  }

  /**
   * Returns the piece at byte offset `from`; offset 0 starts a new copy. Rejects if this node cannot supply a copy, or
   * if `from` is not where the previous piece ended.
   */
  async read(reader: NodeId, { from, limit, copy }: CloneRequest): Promise<CopyPiece> {
    let transfer = this.#transfers.get(reader);
    if (from === 0) {
      if (transfer !== undefined) this.#end(reader, transfer);
      transfer = { source: await this.#begin(copy), position: 0, idle: undefined };
      this.#transfers.set(reader, transfer);
    }
    if (transfer?.position !== from) throw new Error('this copy is no longer in progress');
    clearTimeout(transfer.idle);
    const current = transfer;
    try {
      const piece = await transfer.source.take(limit);
      transfer.position += piece.bytes.length;
      if (piece.end) this.#end(reader, transfer);
      else transfer.idle = setTimeout(() => this.#end(reader, current), IDLE_TIMEOUT);
      return piece;
    } catch (error) {
      this.#end(reader, current);
      throw error;
    }
  }

  #end(reader: NodeId, transfer: Transfer): void {
    clearTimeout(transfer.idle);
    transfer.source.stop();
    if (this.#transfers.get(reader) === transfer) this.#transfers.delete(reader);
  }

  stop(): void {
    for (const [reader, transfer] of this.#transfers) this.#end(reader, transfer);
  }
}
