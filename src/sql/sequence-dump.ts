const NAME = '(?:[a-z_][a-z_0-9]*|(?:"[^"]*")+)';
/** How pg_dump reads the position of one sequence, and from PostgreSQL 18 on those of all. */
const ONE = new RegExp(`^SELECT last_value, is_called FROM (${NAME}\\.${NAME})$`);
const ALL =
  /^(SELECT seqrelid, .* FROM pg_catalog\.pg_sequence, pg_get_sequence_data\(seqrelid\))( ORDER BY seqrelid;)$/;
/** Bytes. Both queries are shorter. */
const LONGEST = 400;

/**
 * The query to run in place of one by which pg_dump reads sequences, or undefined for any other text. This node's own
 * position can lie below values of other nodes, which a restored database would return again.
 */
export function sequenceDumpQuery(text: Buffer): Buffer | undefined {
  if (text.length > LONGEST || !text.includes('is_called FROM ')) return undefined;
  // Latin-1 keeps the bytes of any client encoding.
  const sql = text.toString('latin1');
  const changed = sql
    .replace(ALL, '$1 s (here, was_called), multimaster.dumped_position(seqrelid, here, was_called)$2')
    .replace(ONE, 'SELECT p.* FROM $1 s, multimaster.dumped_position(s.tableoid, s.last_value, s.is_called) p');
  return changed === sql ? undefined : Buffer.from(changed, 'latin1');
}
