// The step of the build that copies the SQL files, and records their checksums for catalog/sql-files.ts.
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

const FOLDERS = ['catalog/sql', 'upgrade/postgres'];
const CHECKSUMS = 'SHA256SUMS';

/** Leaves an unchanged file alone, because a proxy may be starting from this build. */
function write(path, text) {
  if (existsSync(path) && readFileSync(path, 'utf8') === text) return;
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

for (const folder of FOLDERS) {
  const [source, target] = [join('src', folder), join('dist', folder)];
  let checksums = '';
  for (const file of readdirSync(source, { recursive: true }).sort()) {
    if (!file.endsWith('.sql')) continue;
    const text = readFileSync(join(source, file), 'utf8');
    write(join(target, file), text);
    checksums += `${createHash('sha256').update(text).digest('hex')}  ${file}\n`;
  }
  write(join(target, CHECKSUMS), checksums);

  for (const file of readdirSync(target, { recursive: true })) {
    const hasSource = existsSync(join(source, file.replace(/\.js(\.map)?$/, '.ts')));
    if (!hasSource && file !== CHECKSUMS) rmSync(join(target, file), { recursive: true, force: true });
  }
}
