// The step of the build that copies the SQL files, and records their checksums for catalog/sql-files.ts.
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

const SOURCE = 'src/catalog/sql';
const TARGET = 'dist/catalog/sql';
const CHECKSUMS = 'SHA256SUMS';

/** Leaves an unchanged file alone, because a proxy may be starting from this build. */
function write(file, text) {
  const path = join(TARGET, file);
  if (existsSync(path) && readFileSync(path, 'utf8') === text) return;
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

let checksums = '';
for (const file of readdirSync(SOURCE, { recursive: true }).sort()) {
  if (!file.endsWith('.sql')) continue;
  const text = readFileSync(join(SOURCE, file), 'utf8');
  write(file, text);
  checksums += `${createHash('sha256').update(text).digest('hex')}  ${file}\n`;
}
write(CHECKSUMS, checksums);

for (const file of readdirSync(TARGET, { recursive: true })) {
  const hasSource = existsSync(join(SOURCE, file.replace(/\.js(\.map)?$/, '.ts')));
  if (!hasSource && file !== CHECKSUMS) rmSync(join(TARGET, file), { recursive: true, force: true });
}
