import { literal } from '../../runtime/sql-text.ts';

/**
 * Empties exactly these tables, names as SQL. PostgreSQL refuses that for one that others refer to, unless those are
 * emptied with it; the origin has seen to that, or brings the rows back. It asks who refers to a table only where that
 * has triggers.
 */
export function truncate(names: readonly string[], options: string): string {
  const tables = names.map((name) => `ONLY ${name}`).join(', ');
  const oids = names.map((name) => `${literal(name)}::pg_catalog.regclass`).join(', ');
  return `DO ${literal(`DECLARE
    referred pg_catalog.oid[];
  BEGIN
    LOCK TABLE ${tables} IN ACCESS EXCLUSIVE MODE;
    referred := ARRAY(SELECT c.oid FROM pg_catalog.pg_class c WHERE c.oid = ANY (ARRAY[${oids}]::pg_catalog.oid[]) AND c.relhastriggers
      AND EXISTS (SELECT FROM pg_catalog.pg_constraint k WHERE k.confrelid = c.oid AND k.contype = 'f'));
    UPDATE pg_catalog.pg_class SET relhastriggers = false WHERE oid = ANY (referred);
    TRUNCATE ${tables}${options};
    UPDATE pg_catalog.pg_class SET relhastriggers = true WHERE oid = ANY (referred);
  END`)}`;
}
