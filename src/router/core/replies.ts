import { readErrorFields, readRowDescription } from '../../wire/backend-messages.ts';
import { Backend } from '../../wire/codes.ts';

/** Describes the columns of a RowDescription or NoData, without the OIDs of tables, which differ between the nodes. */
export const columnsOf = (description: Buffer): string =>
  readRowDescription(description)
    .map(({ name, type, modifier }) => `${name.toString('hex')} ${type} ${modifier}`)
    .join();

/** Whether a message from another node tells the client the same as `seen` did. */
export function isSameReply(seen: Buffer, again: Buffer): boolean {
  if (seen.equals(again)) return true;
  if (seen[0] !== again[0]) return false;
  if (seen[0] === Backend.rowDescription) return columnsOf(seen) === columnsOf(again);
  if (seen[0] !== Backend.error) return false;
  const [a, b] = [readErrorFields(seen), readErrorFields(again)];
  return ['C', 'M', 'D'].every((field) => a[field] === b[field]);
}
