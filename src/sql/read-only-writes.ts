import { hasOneSpelling, mayRespellName } from './hash-name.ts';
import { tokensOf } from './stored-xids.ts';

/** The functions that change large objects. PostgreSQL 15 allows them even in a read-only transaction. */
export const LARGE_OBJECT_FUNCTIONS: readonly string[] = [
  ...['lo_create', 'lo_creat', 'lo_unlink', 'lo_put', 'lo_from_bytea', 'lo_import', 'lowrite', 'lo_truncate'],
  'lo_truncate64',
];

/** The built-in functions that run a query, or read a relation, that is given at run time. */
export const QUERY_FUNCTIONS: readonly string[] = [
  ...['query_to_xml', 'query_to_xmlschema', 'query_to_xml_and_xmlschema', 'cursor_to_xml', 'ts_stat', 'ts_rewrite'],
  ...['table', 'schema', 'database'].flatMap((source) => [`${source}_to_xml`, `${source}_to_xml_and_xmlschema`]),
];

/** The functions of tablefunc, which also run a query that they get as text. */
const TABLEFUNC = ['crosstab', 'crosstab2', 'crosstab3', 'crosstab4', 'connectby'];

const KNOWN: ReadonlySet<string> = new Set([...LARGE_OBJECT_FUNCTIONS, ...QUERY_FUNCTIONS, ...TABLEFUNC]);

/** Whether a function of PostgreSQL or contrib may write in a READ ONLY transaction. */
export const isReadOnlyWrite = (name: string): boolean => KNOWN.has(name);

/**
 * EXPLAIN ANALYZE can run CREATE TABLE AS, and the dynamic SQL of each procedural language can reach that. So can a
 * temporary function, which the schema model lacks.
 */
const IN_BODY = /^(?:explain|execute|plpy|plv8|spi|spi_\w+|pg_temp\w*)$/;

/** Whether a routine with this word in its body may write in a READ ONLY transaction. */
export const showsReadOnlyWrite = (word: string): boolean => isReadOnlyWrite(word) || IN_BODY.test(word);

/** The objects of a database that may write in a READ ONLY transaction (catalog/read-only-writers.ts). */
export interface ReadOnlyWriters {
  /** The functions, and the relations that call them when they are read. */
  readonly names: ReadonlySet<string>;
  /** Whether a read that names none of them may call one, as through the check of a domain. */
  readonly areImplicit: boolean;
}

export const NO_READ_ONLY_WRITERS: ReadOnlyWriters = { names: new Set(), areImplicit: false };

/** Whether a writer has a name that a query can spell in several ways. */
export const haveOtherSpellings = ({ names }: ReadOnlyWriters): boolean => !names.values().every(hasOneSpelling);

/** Whether a query may write in a READ ONLY transaction. The schema model lacks temporary functions. */
export function mayWriteReadOnly(sql: string, writers: ReadOnlyWriters): boolean {
  if (writers.areImplicit || /\bu&"|\bpg_temp/i.test(sql)) return true;
  if (mayRespellName(sql) && haveOtherSpellings(writers)) return true;
  // A quotation mark in a comment or string would put the later tokens out of step.
  const names = [...tokensOf(sql.replaceAll('"', ' ')), ...sql.split('"')];
  return names.some((name) => isReadOnlyWrite(name) || writers.names.has(name));
}
