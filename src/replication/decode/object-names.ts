import type { DataType, Relation } from '../pgoutput/messages.ts';

/** The OIDs of the object identifier types such as regclass, of aclitem, and of their arrays. */
const NAMING_TYPES: ReadonlySet<number> = new Set([
  ...[24, 1033, 2202, 2203, 2204, 2205, 2206, 3734, 3769, 4089, 4096, 4191, 6490],
  ...[1008, 1034, 2207, 2208, 2209, 2210, 2211, 3735, 3770, 4090, 4097, 4192, 6491],
]);

/** Whether a TYPE message describes a domain over one of those types. It has the name of the domain's base type. */
export const isNamingDomain = ({ schema, name }: DataType): boolean =>
  schema === 'pg_catalog' && /^_?(?:reg|aclitem$)/.test(name);

/** Whether a table has a column whose values are sent as the names of objects. */
export const storesNames = ({ columns }: Relation, domains: ReadonlySet<number>): boolean =>
  columns.some(({ typeOid }) => NAMING_TYPES.has(typeOid) || domains.has(typeOid));

/** Matches RENAME TO and SET SCHEMA in JSON text, where a line break is escaped. A comment may hide the second word. */
const RENAMES = /(?:rename|set)(?:\s|\\[nrtf])*(?:to\b|schema\b|\/\*|--)/i;

/** Matches DROP, except where ALTER TABLE removes something that no such value can denote. */
const DROPS = /(?:\b|\\[nrtf])drop\b(?!(?:\s|\\[nrtf])+(?:column|constraint|default|expression|not)\b)/i;

/** Whether the statement in a DDL message may take a qualified name from its object, so that another can get it. */
export function mayRename(message: Buffer): boolean {
  const text = message.toString('latin1');
  return RENAMES.test(text) || DROPS.test(text);
}
