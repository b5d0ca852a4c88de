import { Needle } from '../../runtime/needle.ts';

/** What the name has in common however its words begin. */
const PARTS = ['eplication_', 'EPLICATION_'].map((part) => new Needle(part));

/**
 * Whether the bytes name session_replication_role, which switches off triggers, and with them the checks of foreign
 * keys. Asked of every message, so most are not made a text.
 */
export const namesCheckSetting = (bytes: Buffer, start = 0, end = bytes.length): boolean =>
  PARTS.some((part) => part.find(bytes, start, end) >= 0) &&
  /session_replication_role/i.test(bytes.toString('latin1', start, end));
