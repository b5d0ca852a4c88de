import type { RangeVar } from '@pgsql/types';
import { plainLiteral } from '../../runtime/sql-text.ts';
import type { StatementKind } from '../kinds.ts';

/**
 * Classifies COPY TO of a table that may be in the temporary schema of another session, and returns undefined for other
 * tables. PostgreSQL would copy an emulated temporary table; see catalog/sql/temporary/privacy.sql.
 */
export function copyOfPossibleTemporary({ schemaname }: RangeVar): StatementKind | undefined {
  if (schemaname !== undefined && !/^pg_temp_\d+$/.test(schemaname)) return undefined;
  const schemas = schemaname === undefined ? `pg_catalog.current_setting('search_path')` : plainLiteral(schemaname);
  return {
    type: 'write',
    certain: false,
    copyIn: false,
    onlyReads: true,
    prelude: `SELECT multimaster.refuse_other_temporary(${schemas})`,
  };
}
