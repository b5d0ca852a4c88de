import { CHECKSUM_RECORD } from '../../commit/checksum.ts';
import { GID_PREFIX } from '../../postgres/message-prefixes.ts';
import { Message, readLogicalMessage } from '../pgoutput/messages.ts';

/**
 * Whether a transaction must not go in a group with others (docs/internals/groups.md): it does more than change rows.
 * Its records say so: schema statements and what is said of sequences are signed for its own name, TRUNCATE and locks
 * keep off more than the rows that are changed.
 */
export function goesAlone(records: Buffer): boolean {
  for (let at = 0; at < records.length; at += 4 + records.readUInt32BE(at)) {
    const start = at + 4;
    switch (records[start]) {
      case Message.relation:
      case Message.insert:
      case Message.update:
      case Message.delete:
      case CHECKSUM_RECORD:
        break;
      case Message.message:
        if (readLogicalMessage(records.subarray(start, start + records.readUInt32BE(at))).prefix === GID_PREFIX) break;
        return true;
      default:
        return true;
    }
  }
  return false;
}
