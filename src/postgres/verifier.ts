import { createHash } from 'node:crypto';
import { deriveKeys } from '../runtime/scram-keys.ts';

/** Whether `verifier`, a value of pg_authid.rolpassword, belongs to this password. */
export async function matchesVerifier(verifier: string, user: string, password: string): Promise<boolean> {
  const scram = /^SCRAM-SHA-256\$(\d+):(.+)\$(.+):/.exec(verifier);
  if (scram === null) return verifier === `md5${createHash('md5').update(password).update(user).digest('hex')}`;
  const [, iterations, salt, storedKey] = scram;
  const keys = await deriveKeys(Buffer.from(password), salt, Number(iterations));
  return keys.storedKey.toString('base64') === storedKey;
}
