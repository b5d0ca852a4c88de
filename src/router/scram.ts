// The client's side of SCRAM-SHA-256 without channel binding; see "SASL Authentication" in PostgreSQL's manual.
import { isAscii, isUtf8 } from 'node:buffer';
import { createHash, createHmac, pbkdf2, randomBytes, timingSafeEqual } from 'node:crypto';
import { promisify } from 'node:util';
import { ProtocolViolation } from '../wire/codes.ts';

export const SCRAM = 'SCRAM-SHA-256';
/** This limits the work that a false server can cause. A login with so many iterations takes about half a minute. */
const MAX_ITERATIONS = 100_000_000;

const hmac = (key: Buffer, text: string): Buffer => createHmac('sha256', key).update(text).digest();

/** As in PostgreSQL, a password that SASLprep rejects is used unchanged. */
async function preparePassword(password: Buffer): Promise<Buffer> {
  if (isAscii(password) || !isUtf8(password)) return password;
  const { saslprep } = await import('@mongodb-js/saslprep');
  try {
    const prepared = saslprep(password.toString());
    return prepared === '' ? password : Buffer.from(prepared);
  } catch (error) {
    // The library's refusals cite the RFC. It throws a TypeError if it has mapped every character to nothing.
    if (error instanceof TypeError || /rfc3454|rfc4013/.test((error as Error).message)) return password;
    throw error;
  }
}

export class ScramLogin {
  readonly #nonce = randomBytes(18).toString('base64');
  #serverSignature: Buffer | undefined;

  get firstMessage(): string {
    return `n,,n=,r=${this.#nonce}`;
  }

  async finalMessage(password: Buffer, challenge: string): Promise<string> {
    const [, nonce = '', salt, iterations] = /^r=([^,]+),s=([^,]+),i=([1-9]\d*)(?:,|$)/.exec(challenge) ?? [];
    if (!nonce.startsWith(this.#nonce)) throw new ProtocolViolation('the node has sent an invalid SCRAM message');
    if (Number(iterations) > MAX_ITERATIONS)
      throw new ProtocolViolation(`the password was set with scram_iterations above ${MAX_ITERATIONS}`);
    const prepared = await preparePassword(password);
    const salted = await promisify(pbkdf2)(prepared, Buffer.from(salt, 'base64'), Number(iterations), 32, 'sha256');
    const withoutProof = `c=biws,r=${nonce}`;
    const signed = `n=,r=${this.#nonce},${challenge},${withoutProof}`;
    const clientKey = hmac(salted, 'Client Key');
    const signature = hmac(createHash('sha256').update(clientKey).digest(), signed);
    this.#serverSignature = hmac(hmac(salted, 'Server Key'), signed);
    return `${withoutProof},p=${Buffer.from(clientKey.map((byte, at) => byte ^ signature[at])).toString('base64')}`;
  }

  /** Throws unless the server has proved that it knows the password's verifier. */
  verify(finalMessage: string): void {
    const signature = Buffer.from(/^v=([^,]+)/.exec(finalMessage)?.[1] ?? '', 'base64');
    const expected = this.#serverSignature;
    if (expected?.length !== signature.length || !timingSafeEqual(expected, signature))
      throw new ProtocolViolation('the node has sent an invalid SCRAM signature');
  }
}
