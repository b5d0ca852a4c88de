// The queries for multimaster.repair_read(). Each result is validated, because a table owner's code can forge it.
import * as z from 'zod';
import { literal } from '../../runtime/sql-text.ts';
import { PAGE_BYTES, ROW, TID, type Row } from './protocol.ts';

export interface RowQuery<Result> {
  readonly sql: string;
  readonly result: z.ZodType<Result>;
}

export const READ = 'SELECT multimaster.repair_read($1, $2)::json AS answer';

/** Rows are divided into 65,536 buckets by the hash of their text, so a table needs no key. */
const BUCKET = '(hashtextextended(content, 0) & 65535)';
const HASH = `concat(to_hex(hashtextextended(content, 1)), '/', to_hex(hashtextextended(content, 2)))`;

export const tidArray = (tids: readonly string[]): string =>
  `${literal(`{${tids.map((tid) => `"${tid}"`).join()}}`)}::tid[]`;

const list = (element: string, from: string): string => `SELECT coalesce(json_agg(${element}), '[]') FROM ${from}`;

export type Bucket = [number: number, rows: number, digest: string];

/** The digest of each bucket that has rows. OFFSET 0 makes PostgreSQL compute a row's text only once. */
export const BUCKETS: RowQuery<Bucket[]> = {
  sql: list(
    'json_build_array(number, size, digest)',
    `(SELECT ${BUCKET}, count(*), sum(hashtextextended(content, 1))::text
      FROM (SELECT content FROM source OFFSET 0) r GROUP BY 1) b (number, size, digest)`,
  ),
  result: z.array(z.tuple([z.int(), z.int(), z.string()])),
};

export type RowHash = [hash: string, tid: string];

export const hashesIn = (buckets: readonly number[]): RowQuery<RowHash[]> => ({
  sql: list(`json_build_array(${HASH}, tid)`, `source WHERE ${BUCKET} = ANY ('{${buckets.join()}}'::int8[])`),
  result: z.array(z.tuple([z.string(), TID])),
});

export const hashesAt = (tids: readonly string[]): RowQuery<string[]> => ({
  sql: list(HASH, `source WHERE tid = ANY (${tidArray(tids)})`),
  result: z.array(z.string()),
});

/** The rows at the first of the given locations: at least one, and as many as fit into a page. */
export const rowsAt = (tids: readonly string[]): RowQuery<Row[]> => ({
  sql: list(
    `json_build_object('tid', tid, 'version', version, 'hash', ${HASH}, 'fields', fields)`,
    `source WHERE tid = ANY (ARRAY(
      SELECT s.tid FROM (
        SELECT tid, sum(size) OVER (ORDER BY n) - size AS start
        FROM unnest(${tidArray(tids)}) WITH ORDINALITY u (tid, n),
          LATERAL (SELECT octet_length(r.content) FROM source r WHERE r.tid = u.tid OFFSET 0) l (size)
      ) s WHERE s.start < ${PAGE_BYTES}))`,
  ),
  result: z.array(ROW).min(1),
});
