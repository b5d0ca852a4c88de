import type { Gid } from '../runtime/ids.ts';
import { signed, verified } from './signature.ts';

/**
 * Bytes of running transactions that PostgreSQL decodes before it sends what it has of the largest. The message is
 * padded to this size, which drives its transaction out.
 */
export const STREAM_FROM = 256 * 1024;

/** Any role can write messages: so the name is signed, and for one transaction id only. */
export const encodeHeld = (secret: string, xid: bigint, gid: Gid): string =>
  `${signed(secret, purpose(BigInt.asUintN(32, xid)), gid)};`;

/** Undefined where no proxy has written the message for this transaction. */
export const decodeHeld = (secret: string, xid: number, content: Buffer): Gid | undefined =>
  verified(secret, purpose(xid), content.subarray(0, Math.max(content.indexOf(';'), 0))) as Gid | undefined;

const purpose = (xid: number | bigint): string => `held ${xid}`;
