import type { AlterTableType, RangeVar } from '@pgsql/types';
import { plainLiteral } from '../runtime/sql-text.ts';
import { parse } from './parser.ts';
import { isOneOf, quotedName, unwrapAll } from './tree.ts';

/** What an ALTER SEQUENCE may say without any new bounds. */
const WITHIN_BOUNDS = new Set(['restart', 'owned_by', 'cache', 'cycle']);
/** An identity column's sequence goes with its type. */
const OF_IDENTITY: readonly AlterTableType[] = ['AT_SetIdentity', 'AT_AlterColumnType'];

/**
 * The calls that make a node's sequences ready for a schema statement that may give them other bounds
 * (catalog/sql/sequences/bounds.sql). To be run as the client, with its search_path.
 */
export function readyForBounds(statement: string): string[] {
  // Most statements are none of these, and a parse costs more than a look.
  if (!/\balter\b/i.test(statement)) return [];
  const only = parse(statement)?.at(0);
  if (only?.name === 'AlterSeqStmt') {
    const options = unwrapAll(only.node.options, 'DefElem');
    return options.every(({ defname = '' }) => WITHIN_BOUNDS.has(defname)) ? [] : [call(only.node.sequence)];
  }
  if (only?.name !== 'AlterTableStmt') return [];
  return unwrapAll(only.node.cmds, 'AlterTableCmd')
    .filter(({ subtype }) => isOneOf(subtype, OF_IDENTITY))
    .map(({ name }) => call(only.node.relation, name));
}

function call(relation: RangeVar | undefined, column = ''): string {
  const name = plainLiteral(quotedName(relation));
  return `multimaster.ready_for_bounds(pg_catalog.to_regclass(${name}), ${plainLiteral(column)})`;
}
