import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { readWalRecord } from '../../replication/row-locks/wal-record.ts';
import type { Lsn } from '../../runtime/ids.ts';
import type { ArchivedWal } from './archived-wal.ts';
import { dataOf } from './description.ts';

export type ServerLimits = Readonly<Record<string, number>>;

/**
 * The settings that must be at least as high during recovery as on the server that wrote the WAL. ControlFileData
 * (catalog/pg_control.h) and xl_parameter_change both store them in this order, in four bytes each.
 */
const NAMES = [
  'max_connections',
  'max_worker_processes',
  'max_wal_senders',
  'max_prepared_transactions',
  'max_locks_per_transaction',
];
/**
 * The bytes of FLOATFORMAT_VALUE, a constant in the file pg_control. The settings in `NAMES` lie at a fixed distance
 * before this constant, whereas their offset in the file can differ between PostgreSQL versions.
 */
const FLOAT_FORMAT = Buffer.from(Float64Array.of(1234567).buffer);
const BYTES_BEFORE_FLOAT_FORMAT = 28;
/** The setting that limits replication origins before PostgreSQL 18, and from then on. */
export const ORIGIN_LIMITS: readonly string[] = ['max_replication_slots', 'max_active_replication_origins'];
/** The size of ReplicationStateOnDisk. */
const ORIGIN_BYTES = 16;
/** The WAL record type XLOG_PARAMETER_CHANGE, of resource manager 0 (XLOG). */
const PARAMETER_CHANGE = 0x60;

/**
 * Returns the highest values that max_connections and similar limits had between the backup and the LSN `target`.
 * Recovery fails or pauses if the recovering server has a lower value.
 */
export function readLimits(backup: string, wal: ArchivedWal, target: Lsn): ServerLimits {
  const file = join(dataOf(backup), 'global', 'pg_control');
  const control = readFileSync(file);
  const at = control.indexOf(FLOAT_FORMAT) - BYTES_BEFORE_FLOAT_FORMAT;
  if (at < 0) throw new Error(`${file} is damaged`);
  const found = [valuesOf(control.subarray(at))];
  for (const record of wal.records()) {
    if (record.readBigUInt64LE(8) >= target) break;
    if (record[17] === 0 && (record[16] & 0xf0) === PARAMETER_CHANGE) found.push(valuesOf(readWalRecord(record).data));
  }
  const limits = Object.fromEntries(NAMES.map((name, at) => [name, Math.max(...found.map((values) => values[at]))]));
  // Neither file records the limit of replication origins. The proxy needs fewer of them than connections.
  const major = Number(readFileSync(join(dataOf(backup), 'PG_VERSION'), 'utf8'));
  const present = Math.floor(statSync(join(dataOf(backup), 'pg_logical', 'replorigin_checkpoint')).size / ORIGIN_BYTES);
  return { ...limits, [ORIGIN_LIMITS[Number(major >= 18)]]: present + limits['max_connections'] };
}

const valuesOf = (data: Buffer): number[] => NAMES.map((_, index) => data.readInt32LE(4 * index));
