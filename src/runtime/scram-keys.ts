import { isAscii, isUtf8 } from 'node:buffer';
import { createHash, createHmac, pbkdf2 } from 'node:crypto';
import { promisify } from 'node:util';

/** The keys of SCRAM-SHA-256, with the names that RFC 5802 gives them. */
export interface ScramKeys {
  readonly clientKey: Buffer;
  readonly storedKey: Buffer;
  readonly serverKey: Buffer;
}

export const hmac = (key: Buffer, text: string): Buffer => createHmac('sha256', key).update(text).digest();

/** `salt` is in base64. */
export async function deriveKeys(password: Buffer, salt: string, iterations: number): Promise<ScramKeys> {
  const prepared = await preparePassword(password);
  const salted = await promisify(pbkdf2)(prepared, Buffer.from(salt, 'base64'), iterations, 32, 'sha256');
  const clientKey = hmac(salted, 'Client Key');
  return {
    clientKey,
    storedKey: createHash('sha256').update(clientKey).digest(),
    serverKey: hmac(salted, 'Server Key'),
  };
}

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
