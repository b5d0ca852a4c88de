import { DDL_PREFIX, END_PREFIX, EXPLAINED_PREFIX } from '../../postgres/message-prefixes.ts';
import type { WalRecord } from './wal-record.ts';

/** The resource manager of logical messages, and the offsets in xl_logical_message (replication/message.h). */
export const LOGICAL_MESSAGE = 21;
const PREFIX_SIZE = 8;
const PREFIX = 24;

/** A logical message that accounts for catalog writes. `xid` is the transaction or subtransaction that it is about. */
export type Explanation = { readonly xid: number } & (
  | { readonly type: 'statement begins' | 'statement ends' }
  /** The arguments of multimaster.explain_writes(). `since` is an LSN, or empty. */
  | { readonly type: 'writes'; readonly since: string; readonly catalogs: readonly number[] }
);

/** Parses the record of a logical message. Returns undefined for a message of another kind. */
export function readExplanation({ xid, data }: WalRecord): Explanation | undefined {
  const content = PREFIX + data.readUInt32LE(PREFIX_SIZE);
  const prefix = data.toString('latin1', PREFIX, Math.min(content - 1, PREFIX + 64));
  if (prefix === DDL_PREFIX) return { type: 'statement begins', xid };
  if (prefix === END_PREFIX) return { type: 'statement ends', xid };
  if (prefix !== EXPLAINED_PREFIX) return undefined;
  const [topXid, since = '', ...catalogs] = data.toString('latin1', content, content + 4096).split(' ');
  return { type: 'writes', xid: Number(topXid) >>> 0, since, catalogs: catalogs.map(Number) };
}
