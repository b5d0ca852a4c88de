const NAME = '(?:[a-z_][a-z_0-9]*|(?:"[^"]*")+)';
/** The queries by which pg_dump reads the position of one sequence or, since PostgreSQL 18, of all sequences. */
const ONE = new RegExp(`^SELECT last_value, is_called FROM (${NAME}\\.${NAME})$`);
const ALL =
  /^(SELECT seqrelid, .* FROM pg_catalog\.pg_sequence, pg_get_sequence_data\(seqrelid\))( ORDER BY seqrelid;)$/;
/** An upper bound on the length of pg_dump's sequence queries, in bytes. */
const LONGEST = 400;

/**
 * Rewrites pg_dump's query for sequence positions to account for all nodes, and returns undefined for any other text.
 * The local position can be below values that other nodes have used, and a restored database would repeat those values.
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
