import { existsSync, readdirSync } from 'node:fs';
import { delimiter, join } from 'node:path';

/** The locations outside PATH where packages install PostgreSQL: Debian, Red Hat, and Homebrew on ARM and Intel. */
const PLACES = [
  { parent: '/usr/lib/postgresql', version: /^(\d+)$/ },
  { parent: '/usr', version: /^pgsql-(\d+)$/ },
  { parent: '/opt/homebrew/opt', version: /^postgresql@(\d+)$/ },
  { parent: '/usr/local/opt', version: /^postgresql@(\d+)$/ },
] as const;

/**
 * Returns the directories that contain `postgres` and `initdb`. Directories on PATH come first, in their order there,
 * and then the package locations, newest version first.
 */
export function installedDirectories(path = process.env['PATH'] ?? '', places: readonly Place[] = PLACES): string[] {
  const onPath = path.split(delimiter).filter((directory) => directory.startsWith('/'));
  const packaged = places
    .filter(({ parent }) => existsSync(parent))
    .flatMap(({ parent, version }) =>
      readdirSync(parent).map((name) => ({
        directory: join(parent, name, 'bin'),
        major: Number(version.exec(name)?.[1] ?? 0),
      })),
    )
    .filter(({ major }) => major > 0)
    .sort((a, b) => b.major - a.major)
    .map(({ directory }) => directory);
  return [...new Set([...onPath, ...packaged])].filter((directory) =>
    ['postgres', 'initdb'].every((program) => existsSync(join(directory, program))),
  );
}

interface Place {
  readonly parent: string;
  /** Matches the names of PostgreSQL's directories under `parent`, and captures the major version. */
  readonly version: RegExp;
}
