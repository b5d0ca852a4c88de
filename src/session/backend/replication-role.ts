import { TextSearch } from '../../runtime/text-search.ts';
import { switchesChecks } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';

/**
 * Finds session_replication_role, which can disable triggers and with them foreign key checks. The hints omit the "r",
 * so that "Replication_" matches too.
 */
export const REPLICATION_ROLE = TextSearch.of(/session_replication_role/i, 'eplication_', 'EPLICATION_');

/** Finds DO and set_config(). With either, a single statement can change a setting and then change it back. */
const SETS_WITHIN = TextSearch.of(/(?:^|[;\n]|\*\/)[^\S\n]*do\b|set_config/i);

/** Whether a statement may disable foreign key checks and enable them again before the proxy reads the setting. */
export const maySkipChecks = (message: Buffer): boolean =>
  REPLICATION_ROLE.finds(message) && SETS_WITHIN.finds(message);

export const resetsAll = (kind: StatementKind): boolean => kind.type === 'set-read-only' && kind.sql === 'RESET ALL';

/** Also matches if the white space reaches the end of a slice. */
const SETS_BY_PARAMETER = TextSearch.of(/set_config\s*(?:$|\(\s*(?:$|\$))/i);

/**
 * The effect that a prepared statement may have on foreign key checks, through session_replication_role.
 * - `switches`: it may disable or enable the checks.
 * - `may skip`: it may disable the checks, write rows, and enable the checks again.
 * - `by parameter`: it passes a parameter as the name to set_config(), so the effect depends on the Bind.
 */
export type ChecksEffect = 'switches' | 'may skip' | 'by parameter';

export function checksOf(kind: StatementKind, text: Buffer): ChecksEffect | undefined {
  if (switchesChecks(kind) || resetsAll(kind)) return 'switches';
  if (kind.type !== 'write' || kind.certain) return undefined;
  if (REPLICATION_ROLE.finds(text)) return maySkipChecks(text) ? 'may skip' : 'switches';
  return SETS_BY_PARAMETER.finds(text) ? 'by parameter' : undefined;
}
