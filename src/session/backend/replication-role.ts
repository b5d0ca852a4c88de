import { Needle } from '../../runtime/needle.ts';
import { switchesChecks } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';

/** Substrings of "session_replication_role". They omit the "r", so that "Replication_" matches too. */
const PARTS = ['eplication_', 'EPLICATION_'].map((part) => new Needle(part));

/**
 * Whether the bytes mention session_replication_role, which can disable triggers and with them foreign key checks. This
 * runs for every message, so a byte search rules most messages out before they are converted to a string.
 */
export const namesReplicationRole = (bytes: Buffer, start = 0, end = bytes.length): boolean =>
  PARTS.some((part) => part.find(bytes, start, end) >= 0) &&
  /session_replication_role/i.test(bytes.toString('latin1', start, end));

/** Matches DO and set_config(). With either, a single statement can change a setting and then change it back. */
const SETS_WITHIN = /(?:^|[;\n]|\*\/)\s*do\b|set_config/i;

/** Whether a statement may disable foreign key checks and enable them again before the proxy reads the setting. */
export const maySkipChecks = (message: Buffer): boolean =>
  namesReplicationRole(message) && SETS_WITHIN.test(message.toString('latin1'));

export const resetsAll = (kind: StatementKind): boolean => kind.type === 'set-read-only' && kind.sql === 'RESET ALL';

const SETS_BY_PARAMETER = /set_config\s*\(\s*\$/i;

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
  if (namesReplicationRole(text)) return maySkipChecks(text) ? 'may skip' : 'switches';
  return SETS_BY_PARAMETER.test(text.toString('latin1')) ? 'by parameter' : undefined;
}
