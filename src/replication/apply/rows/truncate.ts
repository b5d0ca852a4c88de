import { SCHEMA_NAMES } from '../../../catalog/sql/constants.ts';
import { keysReferencing } from '../../../catalog/sql/fragments.ts';
import { literal } from '../../../runtime/sql-text.ts';
import type { TableStatements } from './statements.ts';

export interface TruncateOptions {
  readonly restartIdentity: boolean;
  readonly cascade: boolean;
  /**
   * True to ignore foreign keys that reference the tables. That is safe in a replay, because the origin has either
   * truncated the referencing tables too, or is about to send the truncated rows again.
   */
  readonly ignoresReferences: boolean;
}

/**
 * Returns a statement that truncates exactly these tables and runs no user-defined code. It clears `relhastriggers`
 * temporarily, because PostgreSQL then neither evaluates trigger conditions nor looks for referencing tables. CASCADE
 * is preserved for consumers of this node's WAL, unless it would truncate another table.
 */
export function truncate(tables: readonly Pick<TableStatements, 'name' | 'only'>[], options: TruncateOptions): string {
  const list = tables.map(({ only }) => only).join(', ');
  const oids = tables.map(({ name }) => `${literal(name)}::pg_catalog.regclass`).join(', ');
  const statement = `TRUNCATE ${list}${options.restartIdentity ? ' RESTART IDENTITY' : ''}`;
  return `DO ${literal(`DECLARE
    emptied pg_catalog.oid[];
    hidden pg_catalog.oid[];
  BEGIN
    LOCK TABLE ${SCHEMA_NAMES} IN ROW SHARE MODE;
    LOCK TABLE ${list} IN ACCESS EXCLUSIVE MODE;
    emptied := ARRAY(SELECT named FROM pg_catalog.unnest(ARRAY[${oids}]) named
      UNION SELECT t.relid FROM pg_catalog.unnest(ARRAY[${oids}]) named, pg_catalog.pg_partition_tree(named) t);
    hidden := ARRAY(SELECT c.oid FROM pg_catalog.pg_class c WHERE c.oid = ANY (emptied) AND c.relhastriggers AND (
      EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = c.oid AND t.tgenabled IN ('A', 'R')
        AND NOT t.tgisinternal)
      OR ${options.ignoresReferences} AND EXISTS (SELECT FROM ${keysReferencing('ARRAY[c.oid]')})));
    UPDATE pg_catalog.pg_class SET relhastriggers = false WHERE oid = ANY (hidden);
    IF ${options.cascade} AND NOT EXISTS (
      SELECT FROM ${keysReferencing('emptied')} AND k.conrelid <> ALL (emptied))
    THEN ${statement} CASCADE;
    ELSE ${statement};
    END IF;
    UPDATE pg_catalog.pg_class SET relhastriggers = true WHERE oid = ANY (hidden);
  END`)}`;
}
