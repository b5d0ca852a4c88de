import { DDL_PREFIX } from '../../postgres/message-prefixes.ts';
import { hashName, hasOneSpelling } from '../../sql/hash-name.ts';
import type { WordHashes } from '../../sql/side-effects.ts';
import { hasPrefix, Message } from '../pgoutput/messages.ts';
import { STATEMENT_RECORD } from './transaction-records.ts';

/**
 * Returns the hashed names of the tables whose rows a transaction changes. Undefined if it can affect a statement that
 * names none of them, because it changes the schema, or because a name has several spellings.
 */
export function changedNames(records: Buffer): WordHashes | undefined {
  const names: number[] = [];
  for (let at = 0; at < records.length; at += 4 + records.readUInt32BE(at)) {
    const start = at + 4;
    const type = records[start];
    if (type === STATEMENT_RECORD || (type === Message.message && hasPrefix(records, start, DDL_PREFIX)))
      return undefined;
    if (type !== Message.relation) continue;
    // The type and the OID are followed by the schema's name and the table's.
    const nameStart = records.indexOf(0, start + 5) + 1;
    const name = records.toString('latin1', nameStart, records.indexOf(0, nameStart));
    if (!hasOneSpelling(name)) return undefined;
    names.push(hashName(name));
  }
  return names;
}
