import { PgError } from '../../runtime/errors.ts';

/** The records of a large transaction, which are read piece by piece. */
export interface RemoteSource {
  readonly type: 'remote';
  read(offset: number, limit: number): Promise<{ bytes: Uint8Array; last: boolean }>;
}

/** Bytes. Large pieces cost both proxies less; over a slow link one could take longer than a vote may. */
const PIECE = 256 * 1024;
const LARGE_PIECE = 1024 * 1024;
/** Milliseconds within which a piece has come where the next may be a large one. */
const QUICK = 100;

export const bufferOf = ({ buffer, byteOffset, byteLength }: Uint8Array): Buffer =>
  Buffer.from(buffer, byteOffset, byteLength);

/** While one piece is being replayed the next is on its way. */
export async function* pieces(source: RemoteSource): AsyncIterable<Buffer> {
  let limit = PIECE;
  const read = async (offset: number): ReturnType<typeof source.read> => {
    const asked = performance.now();
    const piece = await source.read(offset, limit);
    limit = performance.now() - asked < QUICK ? LARGE_PIECE : PIECE;
    return piece;
  };
  let next = read(0);
  try {
    for (let offset = 0, isLast = false; !isLast;) {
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
