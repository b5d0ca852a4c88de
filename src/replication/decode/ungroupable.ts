import { CHECKSUM_RECORD } from '../../commit/checksum.ts';
import { GID_PREFIX } from '../../postgres/message-prefixes.ts';
import { Message, readLogicalMessage } from '../pgoutput/messages.ts';

/**
 * Whether a transaction must stay out of groups (docs/internals/groups.md), because it contains something other than
 * row changes:
 *
 * - Schema statements and sequence allocations have a signature that is valid only for the transaction's own gid. A
 *   group has a different gid.
 * - TRUNCATE and explicit locks block more than the changed rows.
 */
export function isUngroupable(records: Buffer): boolean {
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
