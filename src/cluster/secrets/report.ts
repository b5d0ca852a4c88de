import { createCipheriv, createDecipheriv, createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import * as z from 'zod';
import type { NodeId } from '../../runtime/ids.ts';

const SCHEMA = z.object({
  /** The IDs of the sender's connections to and from the receiver. They make a recorded report useless later. */
  connections: z.array(z.string()),
  former: z.array(z.string()),
  /** The sender's SigningLimits (keyring.ts). */
  limits: z.array(z.tuple([z.string(), z.number()])),
});

/** What a node reports to a peer about its secrets. A report that decrypts proves that its sender has the key. */
export type SecretsReport = z.infer<typeof SCHEMA>;

const CIPHER = 'aes-256-ctr';
const IV_BYTES = 16;
const TAG_BYTES = 32;

/** The keys depend on the sender, so that a node's own report cannot be sent back to it. */
const keyOf = (secret: string, sender: NodeId, purpose: string): Buffer =>
  createHmac('sha256', secret).update(`pgmm secrets report\n${purpose}\n${sender}`).digest();

const tagOf = (secret: string, sender: NodeId, body: Buffer): Buffer =>
  createHmac('sha256', keyOf(secret, sender, 'tag'))
    .update(body)
    .digest();

/** Returns the report as base64 of three parts: an HMAC of the other two, the IV, and the ciphertext. */
export function encryptReport(secret: string, sender: NodeId, report: SecretsReport): string {
  const iv = randomBytes(IV_BYTES);
  const cipher = createCipheriv(CIPHER, keyOf(secret, sender, 'cipher'), iv);
  const body = Buffer.concat([iv, cipher.update(JSON.stringify(report)), cipher.final()]);
  return Buffer.concat([tagOf(secret, sender, body), body]).toString('base64');
}

/** Returns undefined unless `sender` has encrypted the text with `secret`. */
export function decryptReport(secret: string, sender: NodeId, text: string): SecretsReport | undefined {
  const bytes = Buffer.from(text, 'base64');
  const [tag, body] = [bytes.subarray(0, TAG_BYTES), bytes.subarray(TAG_BYTES)];
  if (body.length < IV_BYTES || !timingSafeEqual(tag, tagOf(secret, sender, body))) return undefined;
  const cipher = createDecipheriv(CIPHER, keyOf(secret, sender, 'cipher'), body.subarray(0, IV_BYTES));
  return SCHEMA.parse(JSON.parse(Buffer.concat([cipher.update(body.subarray(IV_BYTES)), cipher.final()]).toString()));
}
