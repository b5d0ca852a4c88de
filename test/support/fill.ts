import { appendFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { isDiskFull } from '../../src/runtime/errors.ts';

/** Fills the file system of a directory. Returns a function that frees the space. */
export function fill(directory: string): () => void {
  const filler = join(directory, 'filler');
  const piece = Buffer.alloc(1 << 20);
  try {
    for (;;) appendFileSync(filler, piece);
  } catch (error) {
    if (!isDiskFull(error)) throw error;
  }
  return () => rmSync(filler);
}
