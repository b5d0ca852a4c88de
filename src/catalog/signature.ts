import { createHmac, timingSafeEqual } from 'node:crypto';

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
