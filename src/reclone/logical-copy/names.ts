import { createHash } from 'node:crypto';

/** PostgreSQL's NAMEDATALEN less one: bytes of a name. */
const MAX_NAME = 63;
const HASH_DIGITS = 16;

/** Under which name a database is loaded until it is complete. Throws when there is no room for it. */
export function copyName(database: string): string {
  return named(database, '_pgmm_copy');
}

/**
 * Under which name a former database or role is kept. `time`: from `timeOf`. If the result would be too long, a hash
 * of the name replaces its end.
 */
export function oldName(database: string, time: string): string {
  const suffix = `_pgmm_old_${time}`;
  if (Buffer.byteLength(database + suffix) <= MAX_NAME) return database + suffix;
  const end = `_${createHash('sha256').update(database).digest('hex').slice(0, HASH_DIGITS)}${suffix}`;
  const { read } = new TextEncoder().encodeInto(database, new Uint8Array(MAX_NAME - end.length));
  return database.slice(0, read) + end;
}

/** As names of former databases and directories have it: 20260102T030405Z. */
export function timeOf(now: Date): string {
  return now.toISOString().replaceAll(/[-:]|\.\d+/g, '');
}

function named(database: string, suffix: string): string {
  const name = `${database}${suffix}`;
  if (Buffer.byteLength(name) > MAX_NAME)
    throw new Error(`the name of database "${database}" leaves no room for "${suffix}"`);
  return name;
}

/** The database in which others are created and renamed: if possible one that is not replaced, and never the first. */
export function maintenanceDatabase(databases: readonly string[], preferred: string): string {
  const found = [preferred, 'postgres', 'template1'].find((name) => !databases.includes(name));
  return found ?? (databases[0] === 'postgres' ? 'template1' : 'postgres');
}
