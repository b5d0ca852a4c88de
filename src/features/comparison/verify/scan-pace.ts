import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';

/** A throttled scan reads this many parts in a second. It holds no lock between two parts. */
const PARTS_PER_SECOND = 4;

const SIZE = `SELECT (pg_relation_size($1::oid) / current_setting('block_size')::int8)::float8 AS blocks,
  pg_table_size($1::oid)::float8 AS bytes`;

/**
 * Yields conditions on `tid` that together select each row of a table once, and pauses after each so that the caller
 * reads at most `rate` bytes in a second. TOAST data counts as if it were spread evenly.
 */
export async function* pacedParts(client: pg.Client, oid: number, rate: number): AsyncGenerator<string> {
  // Both are null if the table was dropped, which the caller's query then reports.
  const [size] = (await client.query<Record<'blocks' | 'bytes', number | null>>(SIZE, [oid])).rows;
  const blocks = Math.max(1, size.blocks ?? 0);
  const bytesPerBlock = Math.max(1, size.bytes ?? 0) / blocks;
  const step = Math.ceil(rate / PARTS_PER_SECOND / bytesPerBlock);
  for (let first = 0; first < blocks; first += step) {
    const end = Math.min(blocks, first + step);
    const due = performance.now() + (1000 * (end - first) * bytesPerBlock) / rate;
    yield `tid >= '(${first},0)' AND tid < '(${end},0)'`;
    await sleep(Math.max(0, due - performance.now()));
  }
}
