import { createHmac, timingSafeEqual } from 'node:crypto';

/**
 * A text with a signature before it that only who knows the cluster's secret can make; one that was made for another
 * purpose is none.
 */
export function signed(secret: string, purpose: string, body: string): string {
  return `${sign(secret, purpose, body)} ${body}`;
}

/** The text, if its signature is genuine. */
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
