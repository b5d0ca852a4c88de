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
