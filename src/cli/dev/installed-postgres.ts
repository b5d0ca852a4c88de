import { existsSync, readdirSync } from 'node:fs';
import { delimiter, join } from 'node:path';

/** Where packages put PostgreSQL without adding it to PATH: Debian, Red Hat, Homebrew on both kinds of Mac. */
const PLACES = [
  { parent: '/usr/lib/postgresql', version: /^(\d+)$/ },
  { parent: '/usr', version: /^pgsql-(\d+)$/ },
  { parent: '/opt/homebrew/opt', version: /^postgresql@(\d+)$/ },
  { parent: '/usr/local/opt', version: /^postgresql@(\d+)$/ },
] as const;

/**
 * The directories with programs of an installed PostgreSQL: those on PATH in its order, then the others, newest first.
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
  /** What the names of the directories in it look like, with the major version. */
  readonly version: RegExp;
}
