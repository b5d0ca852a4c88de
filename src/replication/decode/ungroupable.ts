import { CHECKSUM_RECORD } from '../../commit/checksum.ts';
import { GID_PREFIX, NOTIFY_PREFIX } from '../../postgres/message-prefixes.ts';
import { Message, readLogicalMessage } from '../pgoutput/messages.ts';
import { decodeLocks, LOCKS_RECORD } from '../row-locks/lock-record.ts';

/**
 * Whether a transaction must stay out of groups (docs/internals/groups.md), because it contains something other than
 * row changes:
 *
 * - Schema statements and sequence allocations have a signature that is valid only for the transaction's own gid. A
 *   group has a different gid.
 * - TRUNCATE and table locks block more than single rows.
 * - A locked row without a key is found by its values, which another transaction of the group may have changed.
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
        if (isGroupableMessage(records.subarray(start, start + records.readUInt32BE(at)))) break;
        return true;
      case LOCKS_RECORD: {
        const { tables, rows } = decodeLocks(records.subarray(start, start + records.readUInt32BE(at)));
        if (tables.length === 0 && rows.every(({ byKey }) => byKey)) break;
        return true;
      }
      default:
        return true;
    }
  }
  return false;
}

function isGroupableMessage(message: Buffer): boolean {
  const { prefix } = readLogicalMessage(message);
  return prefix === GID_PREFIX || prefix === NOTIFY_PREFIX;
}
