import { Needle } from '../../runtime/needle.ts';
import { switchesChecks } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';

/** What the name has in common however its words begin. */
const PARTS = ['eplication_', 'EPLICATION_'].map((part) => new Needle(part));

/**
 * Whether the bytes name session_replication_role, which switches off triggers, and with them the checks of foreign
 * keys. Asked of every message, so most are not made a text.
 */
export const namesCheckSetting = (bytes: Buffer, start = 0, end = bytes.length): boolean =>
  PARTS.some((part) => part.find(bytes, start, end) >= 0) &&
  /session_replication_role/i.test(bytes.toString('latin1', start, end));

/** What can change a setting twice within one text. */
const SETS_WITHIN = /(?:^|[;\n]|\*\/)\s*do\b|set_config/i;

/** Whether a text may switch off the checks of foreign keys, and on again before anybody asks. */
export const maySkipChecks = (message: Buffer): boolean =>
  namesCheckSetting(message) && SETS_WITHIN.test(message.toString('latin1'));

export const resetsAll = (kind: StatementKind): boolean => kind.type === 'set-read-only' && kind.sql === 'RESET ALL';

const SETS_BY_PARAMETER = /set_config\s*\(\s*\$/i;

/**
 * What a prepared statement may do to the checks of foreign keys: switch them off or on; switch them off and on again,
 * with rows in between; or change the setting that its Bind names.
 */
export type Checks = 'switches' | 'may skip' | 'by parameter';

export function checksOf(kind: StatementKind, text: Buffer): Checks | undefined {
  if (switchesChecks(kind) || resetsAll(kind)) return 'switches';
  if (kind.type !== 'write' || kind.certain) return undefined;
  if (namesCheckSetting(text)) return maySkipChecks(text) ? 'may skip' : 'switches';
  return SETS_BY_PARAMETER.test(text.toString('latin1')) ? 'by parameter' : undefined;
}
