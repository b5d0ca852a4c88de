import type { Relation } from '../pgoutput/messages.ts';

/** The OIDs of the object identifier types such as regclass, of aclitem, and of their arrays. */
const NAMING_TYPES: ReadonlySet<number> = new Set([
  ...[24, 1033, 2202, 2203, 2204, 2205, 2206, 3734, 3769, 4089, 4096, 4191],
  ...[1008, 1034, 2207, 2208, 2209, 2210, 2211, 3735, 3770, 4090, 4097, 4192],
]);

/** Whether a table has a column whose values are sent as the names of objects. */
export const storesNames = ({ columns }: Relation): boolean => columns.some(({ typeOid }) => NAMING_TYPES.has(typeOid));

/** Matches RENAME TO and SET SCHEMA in JSON text, where a line break is escaped. A comment may hide the second word. */
const RENAMES = /(?:rename|set)(?:\s|\\[nrtf])*(?:to\b|schema\b|\/\*|--)/i;

/** Whether the statement in a DDL message may change the qualified name of an object. */
export const mayRename = (message: Buffer): boolean => RENAMES.test(message.toString('latin1'));
