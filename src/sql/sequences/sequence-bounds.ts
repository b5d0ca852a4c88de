import type { AlterTableType, RangeVar } from '@pgsql/types';
import { plainLiteral } from '../../runtime/sql-text.ts';
import { parse } from '../text/parser.ts';
import { isOneOf, quotedName, unwrapAll } from '../text/tree.ts';

/** The options of ALTER SEQUENCE that leave the bounds unchanged. */
const WITHIN_BOUNDS = new Set(['restart', 'owned_by', 'cache', 'cycle']);
/** The subcommands that can change the bounds of an identity sequence, whose type follows the column's type. */
const CHANGES_IDENTITY: readonly AlterTableType[] = ['AT_SetIdentity', 'AT_AlterColumnType'];

/**
 * Returns the SQL calls to run before a statement that may change a sequence's bounds. Each moves the sequence back to
 * its start value if this node has not used it, because the node's sequence block may lie outside the new bounds. The
 * calls must run with the client's role and search_path.
 */
export function readyForBounds(statement: string): string[] {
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

function call(relation: RangeVar | undefined, column = ''): string {
  const name = plainLiteral(quotedName(relation));
  return `multimaster.ready_for_bounds(pg_catalog.to_regclass(${name}), ${plainLiteral(column)})`;
}
