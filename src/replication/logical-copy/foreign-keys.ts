import { literal } from '../../runtime/sql-text.ts';
import type { ServerConnection } from '../../wire/connection.ts';

/** With the statement by which a dump makes each. Those of partitioned tables can't be NOT VALID before PostgreSQL 18. */
const VALID_KEYS = `
SELECT pg_catalog.format(E'ALTER TABLE ONLY %s\\n    ADD CONSTRAINT %I %s', k.conrelid::pg_catalog.regclass, k.conname,
    pg_catalog.pg_get_constraintdef(k.oid)), k.conrelid::pg_catalog.regclass, k.conname
FROM pg_catalog.pg_constraint k JOIN pg_catalog.pg_class c ON c.oid = k.conrelid
WHERE k.contype = 'f' AND k.convalidated AND k.conparentid = 0 AND c.relkind = 'r' AND c.relpersistence = 'p'`;

const ADDS_CONSTRAINT = /^(ALTER TABLE ONLY .+\n {4}ADD CONSTRAINT .+);$/gm;

/** A key that refers to a partitioned table has a part for each partition. */
const markValid = (table: string, name: string): string => `
WITH RECURSIVE part (id) AS (
  SELECT k.oid FROM pg_catalog.pg_constraint k WHERE k.conrelid = ${literal(table)}::pg_catalog.regclass AND k.conname = ${literal(name)}
  UNION ALL SELECT k.oid FROM pg_catalog.pg_constraint k JOIN part ON k.conparentid = part.id)
UPDATE pg_catalog.pg_constraint SET convalidated = true WHERE oid IN (SELECT id FROM part);`;

/**
 * The statements of a dump that follow its data, so that they make foreign keys without checking the rows: those that
 * were written while the checks were switched off may have no parents.
 */
export async function withoutKeyChecks(connection: ServerConnection, script: string): Promise<string> {
  const keys = (await connection.query(VALID_KEYS)) as [statement: string, table: string, name: string][];
  const unchecked = new Map(keys.map(([adds, table, name]) => [adds, `${adds} NOT VALID;${markValid(table, name)}`]));
  return script.replaceAll(ADDS_CONSTRAINT, (whole, adds: string) => unchecked.get(adds) ?? whole);
}
