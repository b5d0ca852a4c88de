/** A copy of a server's data as a stream of bytes, which is produced on demand. */
export interface CopySource {
  /** Returns the next piece, of about `limit` bytes. After a failure, every call rejects with that error. */
  take(limit: number): Promise<CopyPiece>;
  /** Ends the copy and closes its connections. */
  stop(): void;
}

export interface CopyPiece {
  readonly bytes: Buffer;
  readonly end: boolean;
  /** The server's estimate of the size of the whole copy, in bytes. */
  readonly total: number;
}

/** This server is incompatible with the receiving server for the requested copy method. Another method may work. */
export class IncompatibleServer extends Error {
  override readonly name = 'IncompatibleServer';
}
