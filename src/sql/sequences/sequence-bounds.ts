import type { AlterTableType, RangeVar } from '@pgsql/types';
import { plainLiteral } from '../../runtime/sql-text.ts';
import { parse } from '../text/parser.ts';
import { isOneOf, quotedName, unwrapAll } from '../text/tree.ts';

/** The options of ALTER SEQUENCE that leave the bounds unchanged. */
const WITHIN_BOUNDS = new Set(['restart', 'owned_by', 'cache', 'cycle']);
/** The subcommands that can change the bounds of an identity sequence, whose type follows the column's type. */
const CHANGES_IDENTITY: readonly AlterTableType[] = ['AT_SetIdentity', 'AT_AlterColumnType'];

/**
 * Returns a call of a function for each sequence whose bounds a statement may change. PostgreSQL checks them against the
 * position, which differs between the nodes. The calls must run with the client's role and search_path.
 */
export function readyForBounds(
  statement: string,
  routine: 'ready_for_bounds' | 'position_for_bounds' = 'ready_for_bounds',
): string[] {
  const call = (relation: RangeVar | undefined, column = ''): string =>
    `multimaster.${routine}(pg_catalog.to_regclass(${plainLiteral(quotedName(relation))}), ${plainLiteral(column)})`;
  // A cheap test avoids parsing most statements.
  if (!/\balter\b/i.test(statement)) return [];
  const only = parse(statement)?.at(0);
  if (only?.name === 'AlterSeqStmt') {
    const options = unwrapAll(only.node.options, 'DefElem');
    return options.every(({ defname = '' }) => WITHIN_BOUNDS.has(defname)) ? [] : [call(only.node.sequence)];
  }
  if (only?.name !== 'AlterTableStmt') return [];
  return unwrapAll(only.node.cmds, 'AlterTableCmd')
    .filter(({ subtype }) => isOneOf(subtype, CHANGES_IDENTITY))
    .map(({ name }) => call(only.node.relation, name));
}
