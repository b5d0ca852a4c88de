import { createHash, createHmac, pbkdf2 } from 'node:crypto';
import { promisify } from 'node:util';

/**
 * Whether `verifier`, a value of pg_authid.rolpassword, belongs to this password. Of SASLprep, only the normalization
 * is applied, so a password with invisible characters may not be recognized.
 */
export async function matchesVerifier(verifier: string, user: string, password: string): Promise<boolean> {
  const scram = /^SCRAM-SHA-256\$(\d+):(.+)\$(.+):/.exec(verifier);
  if (scram === null) return verifier === `md5${createHash('md5').update(password).update(user).digest('hex')}`;
  const [, iterations, salt, storedKey] = scram;
  const prepared = password.normalize('NFKC');
  const salted = await promisify(pbkdf2)(prepared, Buffer.from(salt, 'base64'), Number(iterations), 32, 'sha256');
  const clientKey = createHmac('sha256', salted).update('Client Key').digest();
  return createHash('sha256').update(clientKey).digest('base64') === storedKey;
}
