import { withAnySecret, type SignatureSecrets } from '../../catalog/signature.ts';
import { decodeUnprepared } from '../../catalog/unprepared-message.ts';
import type { Gid } from '../../runtime/ids.ts';
import { readLogicalMessage } from '../pgoutput/messages.ts';
import type { DecoderHandlers } from './decoder-handlers.ts';

/** Milliseconds by which a commit's time may follow the retirement of its secret: for a slow commit or clock skew. */
const RETIREMENT_MARGIN = 10 * 60_000;

export const isBeforeExpiry = (time: number, retiredAt: number | undefined): boolean =>
  retiredAt !== undefined && time <= retiredAt + RETIREMENT_MARGIN;

/**
 * Verifies the message that ends the unprepared transaction `xid`. Returns undefined if no known secret has signed it.
 * `isAccepted` is false if the secret no longer counts.
 */
export function verifyUnprepared(
  secrets: SignatureSecrets,
  xid: number,
  message: Buffer,
  commits: Pick<DecoderHandlers, 'mayCommit' | 'wants'>,
): { readonly gid: Gid; readonly isAccepted: boolean; readonly retiredAt: number | undefined } | undefined {
  const { content } = readLogicalMessage(message);
  const signed = withAnySecret(secrets.known, (secret) => {
    const gid = decodeUnprepared(secret, xid, content);
    return gid === undefined ? undefined : { secret, gid };
  });
  if (signed === undefined) return undefined;
  const { secret, gid } = signed;
  const retiredAt = secrets.retiredAt(secret);
  // Any role can emit this message, so a former secret counts only for a commit that was in progress at the change.
  const isInProgress = (): boolean =>
    secrets.forUndecided(gid).includes(secret) &&
    (isBeforeExpiry(Date.now(), retiredAt) || commits.mayCommit(gid)) &&
    commits.wants(gid);
  return { gid, isAccepted: secrets.accepted.includes(secret) || isInProgress(), retiredAt };
}
