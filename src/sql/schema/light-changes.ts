import type { AlterTableCmd } from '@pgsql/types';
import { isOneOf, unwrap, unwrapAll, type StatementNode } from '../text/tree.ts';

/** An ALTER TABLE that needs only SHARE UPDATE EXCLUSIVE, and changes nothing that a writer depends on. */
export interface LightChange {
  /** The table whose rows VALIDATE CONSTRAINT checks. */
  readonly validates?: { readonly schema: string; readonly name: string };
}

/** Other storage parameters, such as user_catalog_table, need ACCESS EXCLUSIVE. */
const LIGHT_PARAMETER = /^(?:fillfactor|parallel_workers|toast_tuple_target|(?:log_)?(?:auto)?vacuum_\w+)$/;

const validates = ({ subtype }: AlterTableCmd): boolean => subtype === 'AT_ValidateConstraint';

function isLight(command: AlterTableCmd): boolean {
  const { subtype, def } = command;
  if (!isOneOf(subtype, ['AT_SetRelOptions', 'AT_ResetRelOptions']))
    return validates(command) || isOneOf(subtype, ['AT_SetStatistics', 'AT_SetOptions', 'AT_ResetOptions']);
  return unwrapAll(unwrap(def, 'List')?.items, 'DefElem').every(({ defname = '' }) => LIGHT_PARAMETER.test(defname));
}

export function lightChangeOf({ name, node }: StatementNode): LightChange | undefined {
  if (name !== 'AlterTableStmt' || node.objtype !== 'OBJECT_TABLE') return undefined;
  const commands = unwrapAll(node.cmds, 'AlterTableCmd');
  if (!commands.every(isLight)) return undefined;
  const { schemaname = '', relname = '' } = node.relation ?? {};
  return commands.some(validates) ? { validates: { schema: schemaname, name: relname } } : {};
}
