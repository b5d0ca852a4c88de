const MIN_SIZE = 1024 * 1024;

/**
 * Returns the size in bytes from which other nodes replay a transaction while it runs. `inline` is `spool.inline`.
 * Tests and measurements choose another size with PGMM_HEAD_START_FROM.
 */
export function headStartFrom(inline: number): number {
  const given = process.env['PGMM_HEAD_START_FROM'];
  if (given === undefined) return Math.max(MIN_SIZE, inline + 1);
  if (!/^[1-9]\d*$/.test(given)) throw new Error(`PGMM_HEAD_START_FROM: expected a number of bytes, not "${given}"`);
  return Number(given);
}
