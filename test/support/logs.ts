import { copyFileSync, existsSync, mkdirSync, readdirSync } from 'node:fs';
import { basename, join } from 'node:path';

/** The maximum directory depth of the logs of a playground or a host. */
const DEPTH = 2;

/** Copies the logs of the servers in `dir` into the directory `target`. An earlier copy of a log is not replaced. */
export function copyLogs(dir: string, target: string, names = [basename(dir)]): void {
  if (!existsSync(dir) || existsSync(join(dir, 'PG_VERSION'))) return;
  for (const entry of readdirSync(dir, { withFileTypes: true })) {
    const [source, path] = [join(dir, entry.name), [...names, entry.name]];
    const copy = join(target, path.join('-'));
    if (entry.isDirectory() && names.length <= DEPTH) copyLogs(source, target, path);
    else if (entry.isFile() && entry.name.endsWith('.log') && !existsSync(copy)) {
      mkdirSync(target, { recursive: true });
      copyFileSync(source, copy);
    }
  }
}
