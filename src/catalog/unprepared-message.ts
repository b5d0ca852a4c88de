import type { Gid } from '../runtime/ids.ts';
import { signed, verified } from './signature.ts';

/**
 * The decoder's logical_decoding_work_mem, in bytes. When the changes of open transactions exceed it, PostgreSQL
 * streams the largest transaction. An unprepared transaction must be decoded while it is still open, so it emits a
 * logical message that is padded to this size.
 */
export const STREAMING_THRESHOLD = 256 * 1024;

/**
 * Returns the message that announces an unprepared transaction. To prevent forgery, the gid is signed, and the
 * signature is valid for one transaction ID only.
 */
export const encodeUnprepared = (secret: string, xid: bigint, gid: Gid): string =>
  `${signed(secret, purpose(BigInt.asUintN(32, xid)), gid)};`;

/** Returns the gid in the message, or undefined if no proxy signed the message for this transaction ID. */
export const decodeUnprepared = (secret: string, xid: number, content: Buffer): Gid | undefined =>
  verified(secret, purpose(xid), content.subarray(0, Math.max(content.indexOf(';'), 0))) as Gid | undefined;

const purpose = (xid: number | bigint): string => `held ${xid}`;
