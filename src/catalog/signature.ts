import { createHmac, timingSafeEqual } from 'node:crypto';
import type { Gid } from '../runtime/ids.ts';

/** The secrets that sign and verify messages in the WAL, which can outlive a change of `cluster.secret`. */
export interface SignatureSecrets {
  /** The secret that signs new messages. */
  readonly signing: string;
  /** The configured secret and, during a change, the secret that it replaces. */
  readonly accepted: readonly string[];
  /** The accepted secrets and all former ones. They verify the transactions that the log has committed. */
  readonly known: readonly string[];
  /** Returns the accepted secrets, and those with which the transaction's origin has signed since it began. */
  forUndecided(gid: Gid): readonly string[];
  /** Returns the Unix time in milliseconds at which this node stopped signing with a secret, if it ever did. */
  retiredAt(secret: string): number | undefined;
}

/** Calls `decode` with each secret in turn, and returns its first result that is defined. */
export function withAnySecret<T>(secrets: readonly string[], decode: (secret: string) => T | undefined): T | undefined {
  for (const secret of secrets) {
    const decoded = decode(secret);
    if (decoded !== undefined) return decoded;
  }
  return undefined;
}

/**
 * Returns `body` preceded by a signature, an HMAC with the cluster's secret. The signature covers `purpose`, so it
 * cannot be reused for another kind of message.
 */
export function signed(secret: string, purpose: string, body: string): string {
  return `${sign(secret, purpose, body)} ${body}`;
}

/** Returns the body of a signed message, or undefined if the signature is invalid. */
export function verified(secret: string, purpose: string, content: Buffer): string | undefined {
  const text = content.toString('utf8');
  const space = text.indexOf(' ');
  const body = text.slice(space + 1);
  const signature = Buffer.from(text.slice(0, Math.max(space, 0)));
  const expected = Buffer.from(sign(secret, purpose, body));
  return signature.length === expected.length && timingSafeEqual(signature, expected) ? body : undefined;
}

function sign(secret: string, purpose: string, body: string): string {
  return createHmac('sha256', secret).update(`${purpose}\n`).update(body).digest('base64');
}
