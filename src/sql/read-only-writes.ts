import { hasOneSpelling } from './hash-name.ts';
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

const BUILT_IN: ReadonlySet<string> = new Set([...LARGE_OBJECT_FUNCTIONS, ...QUERY_FUNCTIONS]);

/** Whether a built-in function may write in a READ ONLY transaction. */
export const isReadOnlyWrite = (name: string): boolean => BUILT_IN.has(name);

/** EXPLAIN ANALYZE can run CREATE TABLE AS, and so can the dynamic SQL of each procedural language. */
const IN_BODY = /^(?:explain|execute|plpy|spi_\w+)$/;

/**
 * Whether a routine with this word in its body may write in a READ ONLY transaction. Only a VOLATILE routine can run
 * EXPLAIN itself.
 */
export const showsReadOnlyWrite = (word: string, isVolatile: boolean): boolean =>
  isReadOnlyWrite(word) || (isVolatile && IN_BODY.test(word));

/** The objects of a database that may write in a READ ONLY transaction (catalog/read-only-writers.ts). */
export interface ReadOnlyWriters {
  /** The functions, and the relations that call them when they are read. */
  readonly names: ReadonlySet<string>;
  /** Whether a read that names none of them may call one, as through the check of a domain. */
  readonly areImplicit: boolean;
}

export const NO_READ_ONLY_WRITERS: ReadOnlyWriters = { names: new Set(), areImplicit: false };

/** Whether a query may write in a READ ONLY transaction. The schema model lacks temporary functions. */
export function mayWriteReadOnly(sql: string, { names, areImplicit }: ReadOnlyWriters): boolean {
  if (areImplicit || /\bu&"|\bpg_temp/i.test(sql)) return true;
  const hasOtherSpellings = names.values().some((name) => !hasOneSpelling(name));
  return tokensOf(sql).some(
    (token) =>
      token === 'explain' ||
      isReadOnlyWrite(token) ||
      names.has(token) ||
      (hasOtherSpellings && !hasOneSpelling(token)),
  );
}
