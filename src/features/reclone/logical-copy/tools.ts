import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';

/** pg_dump and pg_restore of one installation. */
export interface DumpTools {
  readonly dump: string;
  readonly restore: string;
  readonly major: number;
}

/** A possible location of pg_dump and pg_restore, with the version that was found there. */
export interface Candidate {
  readonly tools: { readonly dump: string; readonly restore: string };
  /** Undefined if pg_dump is missing or does not run. */
  readonly major: number | undefined;
}

/**
 * Returns the first candidate that can dump a server of version `from` for a server of version `to`. Its version must
 * lie between the two: pg_dump cannot read a newer server, and its output may not load into an older one. If no
 * candidate fits, the error lists them all.
 */
export function chooseTools(candidates: readonly Candidate[], from: number, to: number): DumpTools {
  for (const { tools, major } of candidates)
    if (major !== undefined && major >= from && major <= to) return { ...tools, major };
  const found = candidates.map(
    ({ tools, major }) => `${tools.dump} ${major === undefined ? 'does not exist' : `has version ${major}`}`,
  );
  const wanted = from === to ? `of version ${from}` : `of version ${from} to ${to}`;
  throw new Error(`a logical copy needs a pg_dump ${wanted}, set reclone.tools_directory: ${found.join(', ')}`);
}

/**
 * Returns the paths at which to search for pg_dump and pg_restore. If `setting` names a directory, only that is
 * searched. Otherwise the server's own program directory comes first, and then the PATH.
 */
export function toolPaths(setting: string | undefined, serverPrograms: string | null): Candidate['tools'][] {
  const inside = (directory: string) => ({ dump: join(directory, 'pg_dump'), restore: join(directory, 'pg_restore') });
  if (setting !== undefined) return [inside(setting)];
  return [...(serverPrograms === null ? [] : [inside(serverPrograms)]), { dump: 'pg_dump', restore: 'pg_restore' }];
}

/** Checks the version of pg_dump at each path, and returns the first usable tools. Rejects if there are none. */
export async function findTools(places: readonly Candidate['tools'][], from: number, to: number): Promise<DumpTools> {
  const candidates = await Promise.all(places.map(async (tools) => ({ tools, major: await majorOf(tools.dump) })));
  return chooseTools(candidates, from, to);
}

async function majorOf(program: string): Promise<number | undefined> {
  try {
    const { stdout } = await promisify(execFile)(program, ['--version'], { timeout: 10_000 });
    const major = /\(PostgreSQL\) (\d+)/.exec(stdout)?.[1];
    return major === undefined ? undefined : Number(major);
  } catch (error) {
    const { code } = error as { code?: string | number };
    if (code === 'ENOENT' || code === 'EACCES' || typeof code === 'number') return undefined;
    throw error;
  }
}
