import { literal } from '../../../runtime/sql-text.ts';
import type { ServerConnection } from '../../../postgres/connection.ts';

/** Returns an SQL expression for the statement with which pg_dump adds constraint `k`. */
const addConstraintSql = (k: string): string => `pg_catalog.format(E'ALTER TABLE %s%s\\n    ADD CONSTRAINT %I %s',
    (SELECT 'ONLY ' FROM pg_catalog.pg_class WHERE oid = ${k}.conrelid AND relkind = 'r'),
    ${k}.conrelid::pg_catalog.regclass,
    ${k}.conname, pg_catalog.pg_get_constraintdef(${k}.oid))`;

/** Lists the validated foreign keys. A key on a partitioned table is listed once for each leaf partition. */
const VALID_KEYS = `
WITH RECURSIVE part (root, id) AS (
  SELECT k.oid, k.oid FROM pg_catalog.pg_constraint k WHERE k.contype = 'f' AND k.convalidated AND k.conparentid = 0
  UNION ALL SELECT part.root, k.oid FROM pg_catalog.pg_constraint k JOIN part ON k.conparentid = part.id)
SELECT ${addConstraintSql('r')}, ${addConstraintSql('k')}, k.conrelid::pg_catalog.regclass, k.conname
FROM part JOIN pg_catalog.pg_constraint r ON r.oid = part.root JOIN pg_catalog.pg_constraint k ON k.oid = part.id
  JOIN pg_catalog.pg_class c ON c.oid = k.conrelid
WHERE k.confrelid = r.confrelid AND c.relkind = 'r' AND c.relpersistence = 'p'`;

const ADDS_CONSTRAINT = /^(ALTER TABLE (ONLY )?.+\n {4}ADD CONSTRAINT .+);$/gm;

/**
 * Returns a statement that marks a foreign key as validated, including its child constraints. A key that references a
 * partitioned table has a child for each partition. OFFSET 0 and the array prevent joins that would read all of
 * pg_constraint for every key.
 */
const markValid = (table: string, name: string): string => `
WITH RECURSIVE part (id) AS (
  SELECT k.oid FROM pg_catalog.pg_constraint k WHERE k.conrelid = ${literal(table)}::pg_catalog.regclass
    AND k.conname = ${literal(name)}
  UNION ALL SELECT child.oid FROM part,
    LATERAL (SELECT k.oid FROM pg_catalog.pg_constraint k WHERE k.conparentid = part.id OFFSET 0) child)
UPDATE pg_catalog.pg_constraint SET convalidated = true WHERE oid = ANY (ARRAY(SELECT id FROM part));`;

/**
 * Rewrites a dump's post-data section so that it creates foreign keys without checking the rows. The donor may have
 * rows that violate a foreign key, if they were written with the checks disabled. Such rows must still be copied.
 */
export async function withoutKeyChecks(connection: ServerConnection, script: string): Promise<string> {
  const keys = (await connection.query(VALID_KEYS)) as [whole: string, part: string, table: string, name: string][];
  const unchecked = new Map<string, string>();
  for (const [whole, part, table, name] of keys)
    unchecked.set(whole, `${unchecked.get(whole) ?? ''}${part} NOT VALID;${markValid(table, name)}\n`);
  return script.replaceAll(ADDS_CONSTRAINT, (statement, whole: string, only: string | undefined) => {
    const parts = unchecked.get(whole);
    if (parts === undefined) return statement;
    // Before PostgreSQL 18, a partitioned table's foreign key cannot be NOT VALID. So create the keys on the partitions
    // first; the original statement then attaches them without a check.
    return only === undefined ? parts + statement : parts;
  });
}
