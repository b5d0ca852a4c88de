import { readFileSync } from 'node:fs';
import * as z from 'zod';

/** The schema of a non-negative integer, such as a log index, a term or a count. */
export const count = z.int().nonnegative();

/** A state file exists, but its contents are invalid. */
export class StateFileDamaged extends Error {
  readonly path: string;

  constructor(path: string, problem: string, options?: ErrorOptions) {
    super(`${path} is damaged: ${problem}`, options);
    this.path = path;
  }
}

/**
 * Reads and validates a JSON state file in `data_dir`. Returns undefined if the file does not exist. Throws an error
 * with the path if the file is invalid, because a damaged file must not be mistaken for a missing file, or for a file
 * with fewer fields. The schema should keep unknown fields, which newer versions may have added.
 */
export function readStateFile<T>(path: string, schema: z.ZodType<T>): T | undefined {
  let text: string;
  try {
    text = readFileSync(path, 'utf8');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
  const { success, data, error } = schema.safeParse(fromJson(path, text));
  if (success) return data;
  const [{ path: place, message }] = error.issues;
  // zod reports a missing field as "received undefined".
  const problem = message.replace('received undefined', 'found nothing');
  throw new StateFileDamaged(path, `${place.length === 0 ? '' : `${place.join('.')}: `}${problem}`);
}

function fromJson(path: string, text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    // The parser's error is not attached, because it quotes the file, which may contain a secret.
    throw new StateFileDamaged(path, 'it is not JSON');
  }
}
