import type pg from 'pg';
import { warning, type CheckResult } from './result.ts';

/**
 * Sequences are read in batches, because each stays locked until the query ends, and the server's lock table has room
 * for only a few thousand locks.
 */
const SEQUENCES_PER_QUERY = 500;

/**
 * Lists the sequences to check. A sequence that is being altered is skipped, because reading it could wait a long time
 * for the lock of a prepared transaction.
 */
const SEQUENCES = `
SELECT s.seqrelid AS oid FROM pg_sequence s JOIN pg_class c ON c.oid = s.seqrelid
WHERE NOT s.seqcycle AND c.relnamespace::regnamespace::text !~ '^pg_temp_'
  AND has_sequence_privilege(s.seqrelid, 'SELECT')
  AND s.seqrelid NOT IN (
    SELECT l.relation FROM pg_locks l JOIN pg_database d ON d.oid = l.database
    WHERE d.datname = current_database() AND l.locktype = 'relation'
      AND l.mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock'))
ORDER BY 1`;

/**
 * Finds the integer columns that have used at least half of their range. A column is examined if it owns one of the
 * sequences in $1, or uses one in its default. Types are matched by typoutput, to include domains over integers.
 */
const HALF_USED = `
SELECT a.attrelid::regclass::text AS table, quote_ident(a.attname) AS column, s.seqrelid::regclass::text AS sequence,
  t.typlen < 8 AS "isColumnNarrow", q.typlen < 8 AND a.attidentity = '' AS "isSequenceNarrow", used.percent::float8
FROM pg_sequence s JOIN pg_type q ON q.oid = s.seqtypid, LATERAL (
  SELECT d.refobjid, d.refobjsubid FROM pg_depend d
  WHERE d.classid = 'pg_class'::regclass AND d.objid = s.seqrelid AND d.refclassid = 'pg_class'::regclass
  UNION SELECT f.adrelid, f.adnum FROM pg_depend d JOIN pg_attrdef f ON f.tableoid = d.classid AND f.oid = d.objid
  WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = s.seqrelid
) fed JOIN pg_attribute a ON (a.attrelid, a.attnum) = (fed.refobjid, fed.refobjsubid) AND a.attinhcount = 0
  JOIN pg_type t ON t.oid = a.atttypid AND t.typoutput::text IN ('int2out', 'int4out', 'int8out'),
  div(100 * sign(s.seqincrement::numeric) * coalesce(pg_sequence_last_value(s.seqrelid), s.seqstart),
    2::numeric ^ (8 * least(abs(t.typlen), q.typlen) - 1)) used (percent)
WHERE s.seqrelid = ANY ($1) AND used.percent >= 50 ORDER BY 1, 2`;

interface Key {
  readonly table: string;
  readonly column: string;
  readonly sequence: string;
  readonly isColumnNarrow: boolean;
  readonly isSequenceNarrow: boolean;
  readonly percent: number;
}

/**
 * Warns of columns whose sequence has used half of its range on this node. The range is that of the column's type or of
 * the sequence's type, whichever is smaller.
 */
export async function checkKeys(client: pg.Client, database: string): Promise<CheckResult[]> {
  const sequences = (await client.query<{ oid: number }>(SEQUENCES)).rows.map(({ oid }) => oid);
  const keys: Key[] = [];
  while (sequences.length > 0)
    keys.push(...(await client.query<Key>(HALF_USED, [sequences.splice(0, SEQUENCES_PER_QUERY)])).rows);
  if (keys.length === 0) return [];
  const found = keys.map(({ table, column, percent }) => `${table}.${column} has used ${percent}% of its range`);
  return [warning(`keys of ${database}`, found.join(', '), ['Through a proxy:', ...keys.flatMap(fixOf)].join('\n'))];
}

function fixOf({ table, column, sequence, isColumnNarrow, isSequenceNarrow }: Key): string[] {
  const statements: string[] = [];
  if (isColumnNarrow) statements.push(`ALTER TABLE ${table} ALTER ${column} TYPE bigint;`);
  if (isSequenceNarrow) statements.push(`ALTER SEQUENCE ${sequence} AS bigint;`);
  return statements.length > 0 ? statements : [`Restart ${sequence} in an unused range before it runs out.`];
}
