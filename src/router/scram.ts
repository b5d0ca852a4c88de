// The client's side of SCRAM-SHA-256 without channel binding; see "SASL Authentication" in PostgreSQL's manual.
import { randomBytes, timingSafeEqual } from 'node:crypto';
import { deriveKeys, hmac } from '../runtime/scram-keys.ts';
import { ProtocolViolation } from '../wire/codes.ts';

export const SCRAM = 'SCRAM-SHA-256';
/** This limits the work that a false server can cause. A login with so many iterations takes about half a minute. */
const MAX_ITERATIONS = 100_000_000;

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
    const { clientKey, storedKey, serverKey } = await deriveKeys(password, salt, Number(iterations));
    const withoutProof = `c=biws,r=${nonce}`;
    const signed = `n=,r=${this.#nonce},${challenge},${withoutProof}`;
    const signature = hmac(storedKey, signed);
    this.#serverSignature = hmac(serverKey, signed);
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
