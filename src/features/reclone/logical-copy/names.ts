import { createHash } from 'node:crypto';

/** Maximum length of a name in bytes: PostgreSQL's NAMEDATALEN - 1. */
const MAX_NAME = 63;
const HASH_DIGITS = 16;

/** Returns the name of the staging database into which a copy is loaded. Throws if that name would be too long. */
export function copyName(database: string): string {
  return withSuffix(database, '_pgmm_copy');
}

/**
 * Returns the name under which a replaced database or role is kept: `<name>_pgmm_old_<time>`. If that would be too
 * long, `<name>` is truncated and followed by its hash.
 */
export function oldName(database: string, time: string): string {
  const suffix = `_pgmm_old_${time}`;
  if (Buffer.byteLength(database + suffix) <= MAX_NAME) return database + suffix;
  const end = `_${createHash('sha256').update(database).digest('hex').slice(0, HASH_DIGITS)}${suffix}`;
  const { read } = new TextEncoder().encodeInto(database, new Uint8Array(MAX_NAME - end.length));
  return database.slice(0, read) + end;
}

/** Formats a time for the names of replaced databases and directories: 20260102T030405Z. */
export function timeOf(now: Date): string {
  return now.toISOString().replaceAll(/[-:]|\.\d+/g, '');
}

function withSuffix(database: string, suffix: string): string {
  const name = `${database}${suffix}`;
  if (Buffer.byteLength(name) > MAX_NAME)
    throw new Error(`the name of database "${database}" leaves no room for "${suffix}"`);
  return name;
}

/**
 * Chooses the database to connect to while creating and renaming others. It prefers a database that the copy does not
 * replace, and never chooses the first database.
 */
export function maintenanceDatabase(databases: readonly string[], preferred: string): string {
  const found = [preferred, 'postgres', 'template1'].find((name) => !databases.includes(name));
  return found ?? (databases[0] === 'postgres' ? 'template1' : 'postgres');
}
