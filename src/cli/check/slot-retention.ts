import type { Config } from '../../config/schema.ts';
import { warning, type CheckResult } from './result.ts';

const MEGABYTE = 1024 * 1024;

/** `keepSize` is the server's max_slot_wal_keep_size in megabytes, or -1 for no limit. */
export function checkSlotRetention(keepSize: number, { retention }: Pick<Config, 'retention'>): CheckResult[] {
  const retained = Math.ceil(retention.wal / MEGABYTE);
  if (!(keepSize >= 0 && keepSize < retained)) return [];
  const found =
    `${keepSize}MB, less than retention.wal (${retained}MB): PostgreSQL can invalidate the proxy's slots, ` +
    'on all nodes at once';
  const fix = `ALTER SYSTEM SET max_slot_wal_keep_size = '${2 * retained}MB';  SELECT pg_reload_conf();
If the disk has no room for that, set retention.wal to half of max_slot_wal_keep_size.`;
  return [warning('max_slot_wal_keep_size', found, fix)];
}
