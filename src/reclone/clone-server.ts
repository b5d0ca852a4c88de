import type { CloneRequest, CloneSender } from '../cluster/ports.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { CopyPiece, CopySource } from './copy-source.ts';
import type { CopyRequest } from '../cluster/messages.ts';

/** Milliseconds without a request after which a copy is abandoned. */
const IDLE = 60_000;

interface Reading {
  readonly source: CopySource;
  position: number;
  idle: NodeJS.Timeout | undefined;
}

/** The donor's side of a reclone. Keeps one copy in progress for each requesting node, and sends pieces on demand. */
export class CloneServer implements CloneSender {
  readonly #begin: (request: Partial<CopyRequest>) => Promise<CopySource>;
  readonly #readings = new Map<NodeId, Reading>();

  constructor(begin: (request: Partial<CopyRequest>) => Promise<CopySource>) {
    this.#begin = begin;
  }

  /**
   * Returns the piece at byte offset `from`; offset 0 starts a new copy. Rejects if this node cannot supply a copy, or
   * if `from` is not where the previous piece ended.
   */
  async read(reader: NodeId, { from, limit, copy }: CloneRequest): Promise<CopyPiece> {
    let reading = this.#readings.get(reader);
    if (from === 0) {
      if (reading !== undefined) this.#end(reader, reading);
      reading = { source: await this.#begin(copy), position: 0, idle: undefined };
      this.#readings.set(reader, reading);
    }
    if (reading?.position !== from) throw new Error('this copy is no longer in progress');
    clearTimeout(reading.idle);
    const held = reading;
    try {
      const piece = await reading.source.take(limit);
      reading.position += piece.bytes.length;
      if (piece.end) this.#end(reader, reading);
      else reading.idle = setTimeout(() => this.#end(reader, held), IDLE);
      return piece;
    } catch (error) {
      this.#end(reader, held);
      throw error;
    }
  }

  #end(reader: NodeId, reading: Reading): void {
    clearTimeout(reading.idle);
    reading.source.stop();
    if (this.#readings.get(reader) === reading) this.#readings.delete(reader);
  }

  stop(): void {
    for (const [reader, reading] of this.#readings) this.#end(reader, reading);
  }
}
