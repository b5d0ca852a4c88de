/**
 * Adds a check to the statements by which PostgreSQL would let a session use another's emulated temporary table or
 * sequence; see catalog/sql/temporary/privacy.sql.
 */
import type { RangeVar } from '@pgsql/types';
import { plainLiteral } from '../../runtime/sql-text.ts';
import type { StatementKind } from '../kinds.ts';
import { descendants, scalarsIn, stringsOf } from '../text/tree.ts';

const TEMPORARY_SCHEMA = /^pg_temp_\d+$/;
const QUALIFIED = /^"?(pg_temp_\d+)"?\./i;

const checkOf = (schemas: string): string => `SELECT multimaster.refuse_other_temporary(${schemas})`;

/** Classifies COPY TO of a table that may be in the temporary schema of another session, or else returns undefined. */
export function copyOfPossibleTemporary({ schemaname }: RangeVar): StatementKind | undefined {
  if (schemaname !== undefined && !TEMPORARY_SCHEMA.test(schemaname)) return undefined;
  const schemas = schemaname === undefined ? `pg_catalog.current_setting('search_path')` : plainLiteral(schemaname);
  return { type: 'write', certain: false, copyIn: false, onlyReads: true, prelude: checkOf(schemas) };
}

/** Returns the check for a query that reads from a numbered temporary schema, or moves a sequence there. */
export function temporarySchemaCheck(query: object, text: string): string | undefined {
  if (!/pg_temp_\d/i.test(text)) return undefined;
  const read = Array.from(descendants(query, 'RangeVar'), ({ schemaname = '' }) => schemaname);
  const moved = [...descendants(query, 'FuncCall')]
    .filter(({ funcname }) => ['nextval', 'setval'].includes(stringsOf(funcname).at(-1) ?? ''))
    .flatMap(({ args = [] }) => scalarsIn(args.slice(0, 1)))
    .map((name) => QUALIFIED.exec(name)?.[1].toLowerCase() ?? '');
  const schemas = [...read, ...moved].filter((schema) => TEMPORARY_SCHEMA.test(schema));
  return schemas.length === 0 ? undefined : checkOf(plainLiteral(schemas.join()));
}
