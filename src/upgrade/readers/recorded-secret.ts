import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { isAccepted, SECRETS_FILE } from '../../config/accepted-secret.ts';

/**
 * Returns the secret that the node has recorded for the exact content of `file`, if any. Up to 0.10, a byte order mark,
 * white space and invalid bytes were part of the secret. The node's peers still have that secret, so it stays in use
 * until the file changes.
 */
export function recordedSecret(dataDir: string, file: string): string | undefined {
  if (!existsSync(join(dataDir, SECRETS_FILE))) return undefined;
  const exact = readFileSync(file, 'utf8').replace(/\r?\n$/, '');
  return !/^[\w+/=-]*$/.test(exact) && isAccepted(dataDir, exact) ? exact : undefined;
}
