import { readFileSync } from 'node:fs';
import { z } from 'zod';

/** A log index, a term, a count. */
export const count = z.int().nonnegative();

/**
 * What a note in `data_dir` says, a file of JSON; undefined if there is none. Throws with its name when it does not say
 * what it must: a damaged note must not be taken for one that was never made, nor for one that says less. What later
 * versions have added stays in it.
 */
export function readNoted<T>(path: string, schema: z.ZodType<T>): T | undefined {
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
  // As the library says it of a name that is not there.
  const problem = message.replace('received undefined', 'found nothing');
  throw new Error(`${path} is damaged: ${place.length === 0 ? '' : `${place.join('.')}: `}${problem}`);
}

function fromJson(path: string, text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    throw new Error(`${path} is damaged: it is not JSON`, { cause: error });
  }
}
