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
