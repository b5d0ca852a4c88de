import type { Gid, NodeId } from '../runtime/ids.ts';
import type { RecordSource } from './apply/pieces.ts';
import type { Replay } from './commit/open-requests.ts';
import type { DatabasesInUse } from './databases/databases-in-use.ts';
import type { OwnTransactions } from './decode/own-transactions.ts';
import type { Piece, TransactionSpool } from './decode/spool.ts';
import { LARGE_TRANSACTION } from './decode/streamed-transactions.ts';

/** The progress of a large transaction on this node, as `/status` shows it. */
export interface LargeTransaction {
  readonly database: string;
  /** Null until the transaction is prepared. */
  readonly gid: string | null;
  /** The transaction ID in this node's PostgreSQL. Set only in the state `decoding`. */
  readonly xid: number | null;
  /** A transaction is `decoding` and then `sending` on its origin, and `replaying` on the other nodes. */
  readonly state: 'decoding' | 'sending' | 'replaying';
  /** The bytes of changes that this node has decoded, or has taken for its replay. */
  readonly bytes: number;
  /** The bytes of WAL that the decoder has yet to read. Set only in the state `decoding`. */
  readonly unreadWal: number | null;
  /** The bytes that each other node has fetched from this node. */
  readonly fetched: readonly { readonly node: number; readonly bytes: number }[];
}

interface Parts {
  readonly databases: DatabasesInUse;
  readonly spool: TransactionSpool;
  readonly own: OwnTransactions;
  readonly replays: ReadonlyMap<Gid, Replay>;
}

/** Follows the pieces of large transactions that this node sends or replays, and lists their progress. */
export class LargeTransactions {
  readonly #parts: Parts;
  /** The bytes of each local transaction that each peer has fetched. */
  readonly #fetched = new Map<Gid, Map<NodeId, number>>();
  /** The bytes that a replay has read from each source. */
  readonly #replayed = new WeakMap<RecordSource, number>();

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /** Reads a piece of a local transaction for the node `reader`. */
  async read(gid: Gid, offset: number, limit: number, reader: NodeId): Promise<Piece> {
    const { spool } = this.#parts;
    const piece = await spool.read(gid, offset, limit);
    // The transaction may have been released during the read.
    if (spool.lengthOf(gid) > 0)
      this.#fetched.set(gid, new Map(this.#fetched.get(gid)).set(reader, offset + piece.bytes.length));
    return piece;
  }

  release(gid: Gid): void {
    this.#fetched.delete(gid);
  }

  /** Returns a source that records the replay's progress, and keeps a large replay from outrunning the decoder. */
  followReplay(database: string, source: RecordSource): RecordSource {
    if (source.type === 'inline') return source;
    const followed: RecordSource = {
      ...source,
      read: async (offset, limit) => {
        const piece = await source.read(offset, limit);
        // A decided transaction is never delayed, because all later commits wait for it.
        if (offset > 0 && source.isDecided !== true) await this.#parts.databases.get(database)?.beforePiece();
        this.#replayed.set(followed, offset + piece.bytes.length);
        return piece;
      },
    };
    return followed;
  }

  list(): LargeTransaction[] {
    const { databases, spool, own, replays } = this.#parts;
    const decoding = [...databases.values()].flatMap(({ key, decoding: { streams, unreadWal } }) =>
      streams.map(({ xid, name, hasGid, records }) => ({
        ...this.#describe(name, key, 'decoding', records.length),
        gid: hasGid ? name : null,
        xid,
        unreadWal,
      })),
    );
    const sending = own.decoded.map(([gid, key]) => this.#describe(gid, key, 'sending', spool.lengthOf(gid)));
    const replaying = [...replays].map(([gid, { database, source }]) =>
      this.#describe(gid, database, 'replaying', this.#replayed.get(source) ?? 0),
    );
    return [...decoding, ...[...sending, ...replaying].filter(({ bytes }) => bytes >= LARGE_TRANSACTION)];
  }

  #describe(gid: Gid, key: string, state: LargeTransaction['state'], bytes: number): LargeTransaction {
    const database = this.#parts.databases.get(key)?.name ?? key;
    const peers = [...(this.#fetched.get(gid) ?? [])].sort(([a], [b]) => a - b);
    const fetched = peers.map(([node, length]) => ({ node, bytes: length }));
    return { database, gid, xid: null, state, bytes, unreadWal: null, fetched };
  }
}
