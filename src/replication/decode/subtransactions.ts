import { formatLsn, lsn, type Lsn } from '../../runtime/ids.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { LONG_HEADER, SHORT_HEADER, WAL_PAGE } from '../row-locks/wal-reader.ts';
import { checkWalFormat } from '../../runtime/postgres-versions.ts';

/** Queries PostgreSQL about the subtransactions of a streamed transaction. pgoutput does not send these facts. */
export interface Subtransactions {
  /** Returns the ID of the transaction or subtransaction that wrote each of these logical messages. */
  writersOf(messages: readonly Lsn[]): Promise<number[]>;
  /** Returns the subset of these subtransactions that have been rolled back. */
  abortedAmong(xids: readonly number[]): Promise<ReadonlySet<number>>;
}

type Server = Pick<ControlClient, 'ask'>;

export function subtransactionsOf(server: Server): Subtransactions {
  return {
    writersOf: (messages) => readWriters(server, messages),
    abortedAmong: async (xids) => {
      const { rows } = await server.ask<{ xid: string }>({ name: 'aborted subtransactions', text: ABORTED }, [xids]);
      return new Set(rows.map(({ xid }) => Number(xid)));
    },
  };
}

/**
 * pgoutput sends 32-bit transaction IDs, but pg_xact_status() needs 64 bits. The query extends each ID to the 64-bit
 * value that is nearest to the snapshot's xmax.
 */
const ABORTED = `
SELECT xid FROM pg_catalog.unnest($1::pg_catalog.int8[]) xid,
  CAST(pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::pg_catalog.text AS pg_catalog.int8) next
WHERE pg_catalog.pg_xact_status((next + (((xid - next) << 32) >> 32))::pg_catalog.text::pg_catalog.xid8) = 'aborted'`;

const SEGMENT = `SELECT pg_catalog.pg_size_bytes(pg_catalog.current_setting('wal_segment_size')) AS bytes`;
/** Adds 1, because pg_walfile_name_offset() can assign an LSN at a segment boundary to the previous segment. */
const WORDS = `
SELECT pg_catalog.pg_read_binary_file('pg_wal/' || f.file_name, f.file_offset - 1, 8) AS word
FROM pg_catalog.unnest($1::pg_catalog.pg_lsn[]) WITH ORDINALITY p (position, n),
  pg_catalog.pg_walfile_name_offset(p.position + 1) f
ORDER BY p.n`;

/**
 * Takes the end LSNs of WAL records, and returns the ID of the transaction or subtransaction that wrote each record.
 * The ID is read from the WAL files in two steps:
 *
 * 1. The following record, which must exist, has xl_prev in its second 8-byte word. That is the wanted record's start.
 * 2. The wanted record has xl_xid in its first word.
 */
async function readWriters(server: Server, ends: readonly Lsn[]): Promise<number[]> {
  if (ends.length === 0) return [];
  const segment = BigInt((await server.ask<{ bytes: string }>(SEGMENT)).rows[0].bytes);
  const skipPageHeader = (at: bigint): bigint =>
    at + BigInt(at % segment === 0n ? LONG_HEADER : at % BigInt(WAL_PAGE) === 0n ? SHORT_HEADER : 0);
  const words = async (positions: readonly bigint[]): Promise<Buffer[]> => {
    const { rows } = await server.ask<{ word: Buffer }>(WORDS, [positions.map((at) => formatLsn(lsn(at)))]);
    return rows.map(({ word }) => word);
  };
  const links = ends.map((end) => skipPageHeader(skipPageHeader(end) + 8n));
  const [pageHeader, ...starts] = await words([links[0] - (links[0] % BigInt(WAL_PAGE)), ...links]);
  checkWalFormat(pageHeader);
  const headers = await words(starts.map((word) => word.readBigUInt64LE()));
  return headers.map((word) => word.readUInt32LE(4));
}
