import { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';

/** The records of a large transaction, which are read piece by piece. */
export interface RemoteSource {
  readonly type: 'remote';
  read(offset: number, limit: number): Promise<{ bytes: Uint8Array; last: boolean }>;
}

/** Where a transaction's records come from; `read` may be called again from the start. */
export type RecordSource = {
  /** Of a group: its transactions, as this node's own WAL has to name them. */
  readonly members?: readonly Gid[] | undefined;
  /** The log has committed it: there is no vote to give. */
  readonly isDecided?: boolean;
  /** And all that comes before it there is committed here. */
  readonly isNext?: boolean;
} & ({ readonly type: 'inline'; readonly data: Uint8Array } | RemoteSource);

/** Catch-up commits a transaction without changes in place of one whose database is gone. */
export const isPassedOver = (source: RecordSource): boolean => source.type === 'inline' && source.data.length === 0;

/** Bytes. Large pieces cost both proxies less; over a slow link one could take longer than a vote may. */
const PIECE = 256 * 1024;
const LARGE_PIECE = 1024 * 1024;
/** Milliseconds within which a piece has come where the next may be a large one. */
const QUICK = 100;

export const bufferOf = ({ buffer, byteOffset, byteLength }: Uint8Array): Buffer =>
  Buffer.from(buffer, byteOffset, byteLength);

/** While one piece is being replayed the next is on its way. */
export async function* pieces(source: RemoteSource, start = 0): AsyncIterable<Buffer> {
  let limit = PIECE;
  const read = async (offset: number): ReturnType<typeof source.read> => {
    const asked = performance.now();
    const piece = await source.read(offset, limit);
    limit = performance.now() - asked < QUICK ? LARGE_PIECE : PIECE;
    return piece;
  };
  let next = read(start);
  try {
    for (let offset = start, isLast = false; !isLast;) {
      const { bytes, last } = await next.catch(unreadable);
      offset += bytes.length;
      isLast = last;
      if (!last) next = read(offset);
      // It may fail while nobody waits for it: whoever does is told then.
      next.catch(() => undefined);
      yield bufferOf(bytes);
    }
  } finally {
    // The source has one reader at a time.
    await next.catch(() => undefined);
  }
}

/**
 * The node that has the changes says in words why it can't give them: to the client it is trouble of input and output,
 * as it is there.
 */
function unreadable(error: Error): never {
  throw error instanceof PgError ? error : new PgError('58030', error.message);
}
