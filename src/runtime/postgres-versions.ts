import { PgError } from './errors.ts';

/**
 * The tested major versions of PostgreSQL, each with XLOG_PAGE_MAGIC from its access/xlog_internal.h.
 * docs/internals/postgresql.md lists what to check before a version is added.
 */
const WAL_MAGIC: Readonly<Record<number, number>> = { 15: 0xd110, 16: 0xd113, 17: 0xd116, 18: 0xd118, 19: 0xd122 };
const KNOWN_WAL_FORMATS = new Set(Object.values(WAL_MAGIC));

export const TESTED_MAJORS: readonly number[] = Object.keys(WAL_MAGIC).map(Number);
export const OLDEST_MAJOR = Math.min(...TESTED_MAJORS);
const NEWEST_MAJOR = Math.max(...TESTED_MAJORS);

export const USE_TESTED_MAJOR = `Use PostgreSQL ${OLDEST_MAJOR} to ${NEWEST_MAJOR}, or upgrade pgmm.`;
export const UNTESTED_RISKS = 'Writes can be refused, and the catalogs can be damaged.';

/** Whether a version, such as `19.1` or `19beta2`, is newer than all tested major versions. */
export const isUntested = (version: string): boolean => Number.parseInt(version, 10) > NEWEST_MAJOR;

/** The message with which a server is refused. `override` says how the operator can allow it. */
export const untestedRefusal = (version: string, override: string): string =>
  `PostgreSQL ${version} is not tested: use ${OLDEST_MAJOR} to ${NEWEST_MAJOR} or, for an experiment, ${override}`;

export class UnknownWalFormat extends PgError {
  constructor(magic: number) {
    super('0A000', `cannot read WAL of the unknown format ${magic.toString(16).toUpperCase()}`, {
      hint: USE_TESTED_MAJOR,
    });
  }
}

/** Throws unless a WAL page has the format of a tested version. */
export function checkWalFormat(page: Buffer): void {
  const magic = page.readUInt16LE(0);
  if (!KNOWN_WAL_FORMATS.has(magic)) throw new UnknownWalFormat(magic);
}

/**
 * Whether a WAL page has the flag XLP_FIRST_IS_OVERWRITE_CONTRECORD. The previous page then ends with a record that a
 * crash left incomplete, and that does not continue on this page. The flag has another value before PostgreSQL 19.
 */
export const followsAbandonedRecord = (page: Buffer): boolean =>
  (page.readUInt16LE(2) & (page.readUInt16LE(0) >= WAL_MAGIC[19] ? 0x4 : 0x8)) !== 0;
