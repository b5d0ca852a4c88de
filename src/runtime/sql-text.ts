/** Quotes text as an SQL string constant. standard_conforming_strings must be on. */
export const literal = (text: string): string => `'${text.replaceAll("'", "''")}'`;

/** Quotes text as an SQL string constant that is correct for either value of standard_conforming_strings. */
export function plainLiteral(text: string): string {
  const quoted = text.replaceAll("'", "''");
  return quoted.includes('\\') ? `E'${quoted.replaceAll('\\', '\\\\')}'` : `'${quoted}'`;
}

/** Quotes a name as an SQL identifier. */
export const quote = (name: string): string => `"${name.replaceAll('"', '""')}"`;

/**
 * Returns an SQL expression that evaluates to the text, regardless of client_encoding and standard_conforming_strings.
 */
export const textOf = (text: string): string =>
  `multimaster.from_utf8(pg_catalog.decode('${Buffer.from(text).toString('hex')}', 'hex'))`;

/** The pattern of a name in double quotes. */
export const QUOTED_NAME = '"(?:[^"]|"")*"';

/** Removes the double quotes from a name, if it has any. */
export const unquote = (word: string): string =>
  word.startsWith('"') ? word.slice(1, -1).replaceAll('""', '"') : word;

/** Returns the name that an identifier denotes. As in a UTF8 database, only ASCII letters are folded to lower case. */
export const readName = (word: string): string =>
  word.startsWith('"') ? unquote(word) : word.replace(/[A-Z]+/g, (upper) => upper.toLowerCase());

const SCHEMA_PREFIX = new RegExp(String.raw`^(?:${QUOTED_NAME}|[^.]+)\.`);

/** Returns the name of an object from the form in which PostgreSQL prints it with its schema. */
export const unqualified = (name: string): string => unquote(name.replace(SCHEMA_PREFIX, ''));

const LISTED_NAME = new RegExp(String.raw`${QUOTED_NAME}|[^ \t\n\r\f,]+`, 'g');

/** Splits a list such as search_path into its identifiers, which keep their quotes. */
export const identifiersIn = (list: string): string[] => list.match(LISTED_NAME) ?? [];
