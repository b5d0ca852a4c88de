import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const HINT = 'install or build pgmm again';

/**
 * Returns the text of each file. In a built package, each file must match the checksum that packaging/copy-sql.mjs has
 * recorded. Truncation could otherwise go unnoticed, because a truncated file can still be valid SQL.
 */
export function readSqlFiles(
  folder: URL,
  files: readonly string[],
  { isBuilt }: { isBuilt: boolean },
): Map<string, string> {
  const pathOf = (file: string): string => fileURLToPath(new URL(file, folder));
  const checksums = isBuilt ? read(pathOf('SHA256SUMS')).split('\n') : undefined;
  const texts = new Map<string, string>();
  for (const file of files) {
    const text = read(pathOf(file));
    if (checksums?.includes(`${createHash('sha256').update(text).digest('hex')}  ${file}`) === false) {
      throw new Error(`file "${pathOf(file)}" does not match its checksum: ${HINT}`);
    }
    texts.set(file, text);
  }
  return texts;
}

function read(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    throw new Error(`could not read file "${path}" (${code ?? message}): ${HINT}`, { cause: error });
  }
}
