/** Examines the server's machine through SQL, because the proxy may run on another machine or in another container. */
import type { ControlClient } from '../../postgres/control-client.ts';
import { asPgError } from '../../postgres/errors.ts';
import type { Machine } from './obstacles.ts';

const FACTS = `SELECT pg_read_file('/proc/meminfo', 0, 65536, true) AS memory,
  (SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR') AS libdir, current_setting('dynamic_library_path') AS path`;

/**
 * Whether a file is a module for this major version of PostgreSQL; null if there is no such file. The magic block of a
 * module has the version, FUNC_MAX_ARGS, INDEX_MAX_KEYS and NAMEDATALEN, in the byte order of its machine. Loading the
 * file would tell more, but would run its code in a way that it may not expect.
 */
const IS_MODULE = `WITH magic (numbers) AS (
  SELECT ARRAY[current_setting('server_version_num')::int / 10000 * 100, current_setting('max_function_args')::int,
    current_setting('max_index_keys')::int, current_setting('max_identifier_length')::int + 1]
), blocks (big, little) AS (
  SELECT string_agg(int4send(n), '' ORDER BY i), string_agg(int4send(n % 256 << 24 | (n / 256 << 16)), '' ORDER BY i)
  FROM magic, unnest(numbers) WITH ORDINALITY u (n, i)
)
SELECT CASE WHEN NOT isdir THEN (
  SELECT position('Pg_magic_func'::bytea IN f) > 0 AND position(big IN f) + position(little IN f) > 0
  FROM pg_read_binary_file($1) f) END AS "isModule"
FROM pg_stat_file($1, true), blocks`;

const SUFFIXES = ['', '.so', '.dylib', '.dll'];

/** The SQLSTATEs for a path that cannot be read, leads through a file, or is too long. */
const BAD_PATH = ['42501', '42809', '58P03', 'XX000'];

async function isModule(client: ControlClient, paths: readonly string[]): Promise<boolean> {
  try {
    for (const path of paths) {
      const found = (await client.ask<{ isModule: boolean | null }>(IS_MODULE, [path])).rows[0].isModule;
      if (found !== null) return found;
    }
  } catch (error) {
    if (!BAD_PATH.includes(asPgError(error).sqlstate)) throw error;
  }
  return false;
}

export async function readMachine(client: ControlClient): Promise<Machine> {
  const [{ memory, libdir, path }] = (await client.ask<{ memory: string | null; libdir: string; path: string }>(FACTS))
    .rows;
  const figure = (name: string): number =>
    Number(new RegExp(String.raw`^${name}:\s*(\d+)`, 'm').exec(memory ?? '')?.[1] ?? Infinity);
  const libraries = new Map<string, Promise<boolean>>();
  return {
    memory: figure('MemTotal') * 1024,
    hugePages: figure('HugePages_Total') * figure('Hugepagesize') * 1024,
    hasLibrary(name, directories = path) {
      const places = name.includes('/') ? [name] : directories.split(':').map((directory) => `${directory}/${name}`);
      const paths = SUFFIXES.flatMap((suffix) => places.map((one) => one.replace(/^\$libdir/, () => libdir) + suffix));
      const found = libraries.get(paths[0]) ?? isModule(client, paths);
      libraries.set(paths[0], found);
      return found;
    },
  };
}
