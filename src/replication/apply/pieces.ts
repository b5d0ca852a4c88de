import { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';

/** The records of a large transaction, which are read piece by piece. */
export interface RemoteSource {
  readonly type: 'remote';
  read(offset: number, limit: number): Promise<{ bytes: Uint8Array; last: boolean }>;
}

/** The source of a transaction's records. Each attempt may read it again from the start. */
export type RecordSource = {
  /** The gids of a group's transactions, which the replay must record in this node's WAL. */
  readonly members?: readonly Gid[] | undefined;
  /** True if the decision log has already committed the transaction, so this node does not vote on it. */
  readonly isDecided?: boolean;
  /** True if the transaction is decided, and all earlier log entries are committed on this node. */
  readonly isNext?: boolean;
} & ({ readonly type: 'inline'; readonly data: Uint8Array } | RemoteSource);

/** Whether this is the empty transaction that catch-up commits in place of a transaction in a dropped database. */
export const isPlaceholder = (source: RecordSource): boolean => source.type === 'inline' && source.data.length === 0;

/**
 * The sizes in bytes of the pieces in which a transaction's changes are fetched. Large pieces mean less work for sender
 * and receiver, but on a slow link one piece could take longer than the vote timeout.
 */
export const PIECE = 256 * 1024;
const LARGE_PIECE = 1024 * 1024;
/** If a piece arrives within this many milliseconds, the next request asks for a large piece. */
const FAST_READ_TIME = 100;

export const bufferOf = ({ buffer, byteOffset, byteLength }: Uint8Array): Buffer =>
  Buffer.from(buffer, byteOffset, byteLength);

/** Yields the pieces of a large transaction. The next piece is prefetched while the caller replays the current one. */
export async function* pieces(source: RemoteSource, start = 0): AsyncIterable<Buffer> {
  let limit = PIECE;
  const read = async (offset: number): ReturnType<typeof source.read> => {
    const asked = performance.now();
    const piece = await source.read(offset, limit);
    limit = performance.now() - asked < FAST_READ_TIME ? LARGE_PIECE : PIECE;
    return piece;
  };
  let next = read(start);
  try {
    for (let offset = start, isLast = false; !isLast;) {
      const { bytes, last } = await next.catch(unreadable);
      offset += bytes.length;
      isLast = last;
      if (!last) next = read(offset);
      // Avoid an unhandled rejection. An error of the prefetch is thrown when the next iteration awaits it.
      next.catch(() => undefined);
      yield bufferOf(bytes);
    }
  } finally {
    // Wait for the prefetch to finish, because the source allows only one read at a time.
    await next.catch(() => undefined);
  }
}

/**
 * Rethrows the error of a failed read, as io_error if it has no SQLSTATE. A peer that cannot supply the changes sends
 * only an error text.
 */
function unreadable(error: Error): never {
  throw error instanceof PgError ? error : new PgError('58030', error.message);
}
