import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as z from 'zod';
import { readStateFile } from '../runtime/state-file.ts';

/** The file in `data_dir` in which cluster/secrets/keyring.ts records the secrets. */
export const SECRETS_FILE = 'secrets.json';
const STORED = z.looseObject({ accepted: z.array(z.string()) });

/** Whether the node of `dataDir` has recorded that it authenticates with `secret`. */
export function isAccepted(dataDir: string, secret: string): boolean {
  return readStateFile(join(dataDir, SECRETS_FILE), STORED)?.accepted.includes(secret) === true;
}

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
