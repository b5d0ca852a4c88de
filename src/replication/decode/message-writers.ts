import { formatLsn, lsn, type Lsn } from '../../runtime/ids.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { LONG_HEADER, SHORT_HEADER, WAL_PAGE } from '../row-locks/wal-reader.ts';

const SEGMENT = `SELECT pg_catalog.pg_size_bytes(pg_catalog.current_setting('wal_segment_size')) AS bytes`;
const WORDS = `
SELECT pg_catalog.pg_read_binary_file('pg_wal/' || f.file_name, f.file_offset, 8) AS word
FROM pg_catalog.unnest($1::pg_catalog.pg_lsn[]) WITH ORDINALITY p (position, n), pg_catalog.pg_walfile_name_offset(p.position) f
ORDER BY p.n`;

/**
 * The ids of the transactions or subtransactions that wrote the WAL records which end at these positions. Another
 * record must follow each: its second word (xl_prev) says where the one before begins, whose first word holds xl_xid.
 */
export async function readWriters(control: ControlClient, ends: readonly Lsn[]): Promise<number[]> {
  const segment = BigInt((await control.ask<{ bytes: string }>(SEGMENT)).rows[0].bytes);
  const behindHeader = (at: bigint): bigint =>
    at + BigInt(at % segment === 0n ? LONG_HEADER : at % BigInt(WAL_PAGE) === 0n ? SHORT_HEADER : 0);
  const words = async (positions: readonly bigint[]): Promise<Buffer[]> => {
    const { rows } = await control.ask<{ word: Buffer }>(WORDS, [positions.map((at) => formatLsn(lsn(at)))]);
    return rows.map(({ word }) => word);
  };
  const starts = await words(ends.map((end) => behindHeader(behindHeader(end) + 8n)));
  const headers = await words(starts.map((word) => word.readBigUInt64LE()));
  return headers.map((word) => word.readUInt32LE(4));
}
