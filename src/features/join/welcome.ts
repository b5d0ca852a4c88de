import { createCipheriv, createDecipheriv, createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import type { CopiedSettings } from '../../config/copied-settings.ts';
import type { NamedValues } from '../../postgres/server-profile.ts';

/** The confidential data that a member sends, encrypted, to a new node that has a join token. */
export interface Welcome {
  readonly secret: string;
  readonly settings: NamedValues;
  /** The lines of pg_hba.conf for TCP connections. */
  readonly hostLines: readonly string[];
  /** The lines of pg_ident.conf that `hostLines` use. Witnesses omit this field. */
  readonly maps?: readonly { readonly map: string; readonly text: string }[];
  /** Whether the member's server has `ssl` on. Witnesses omit this field. */
  readonly hasSsl?: boolean;
  /** The member's pgmm settings. Witnesses omit this field. */
  readonly proxySettings?: CopiedSettings;
  /** What a standby of the member's server needs to know of it. Witnesses omit this field. */
  readonly server?: { readonly systemIdentifier: string; readonly limits: Readonly<Record<string, number>> };
}

export interface SealedWelcome {
  readonly iv: string;
  readonly content: string;
  readonly tag: string;
}

/** How long a join token is valid, in seconds. */
const TOKEN_LIFETIME = 24 * 3600;
const CIPHER = 'aes-256-gcm';

const mac = (key: string, ...parts: string[]): Buffer => createHmac('sha256', key).update(parts.join('\n')).digest();
const tokenUntil = (secret: string, expiry: string): string =>
  `${expiry}.${mac(secret, 'pgmm join token', expiry).toString('hex').slice(0, 32)}`;

/**
 * Creates a join token, with which a new node can obtain the cluster's secret until the token expires. The token is
 * derived from the secret, so any node can verify it and no node has to store it.
 */
export const joinToken = (secret: string, now = Date.now()): string =>
  tokenUntil(secret, String(Math.floor(now / 1000) + TOKEN_LIFETIME));

/** Returns the query string with which a new node proves that it has a join token, without sending the token. */
export const welcomeQuery = (token: string): string =>
  new URLSearchParams({ expiry: token.split('.')[0], proof: mac(token, 'proof').toString('hex') }).toString();

/**
 * Verifies a query string from `welcomeQuery`, and returns the join token that was used to create it. Returns
 * undefined if the proof is wrong or the token has expired.
 */
export function verifyWelcomeQuery(secret: string, query: string, now = Date.now()): string | undefined {
  const parameters = new URLSearchParams(query);
  const expiry = parameters.get('expiry') ?? '';
  const token = tokenUntil(secret, expiry);
  const [given, expected] = [Buffer.from(parameters.get('proof') ?? '', 'hex'), mac(token, 'proof')];
  const isRight = given.length === expected.length && timingSafeEqual(given, expected);
  return isRight && Number(expiry) * 1000 > now ? token : undefined;
}

export function seal(token: string, welcome: Welcome): SealedWelcome {
  const iv = randomBytes(12);
  const cipher = createCipheriv(CIPHER, mac(token, 'key'), iv);
  const content = Buffer.concat([cipher.update(JSON.stringify(welcome)), cipher.final()]);
  return { iv: iv.toString('hex'), content: content.toString('hex'), tag: cipher.getAuthTag().toString('hex') };
}

/**
 * Decrypts the secret and settings that were sent to a new node. Throws unless they were encrypted with `token`, which
 * proves that the sender knows the cluster's secret or the token.
 */
export function unseal(token: string, { iv, content, tag }: SealedWelcome): Welcome {
  const cipher = createDecipheriv(CIPHER, mac(token, 'key'), Buffer.from(iv, 'hex'), { authTagLength: 16 });
  cipher.setAuthTag(Buffer.from(tag, 'hex'));
  return JSON.parse(Buffer.concat([cipher.update(content, 'hex'), cipher.final()]).toString()) as Welcome;
}
