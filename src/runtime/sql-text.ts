/** A string constant ("String Constants" of the SQL syntax chapter); standard_conforming_strings must be on. */
export const literal = (text: string): string => `'${text.replaceAll("'", "''")}'`;

/** A string constant that means the same whatever standard_conforming_strings is. */
export function plainLiteral(text: string): string {
  const quoted = text.replaceAll("'", "''");
  return quoted.includes('\\') ? `E'${quoted.replaceAll('\\', '\\\\')}'` : `'${quoted}'`;
}

/** A quoted identifier. */
export const quote = (name: string): string => `"${name.replaceAll('"', '""')}"`;

/** An expression for a text that means the same whatever client_encoding and standard_conforming_strings are. */
export const textOf = (text: string): string =>
  `multimaster.from_utf8(pg_catalog.decode('${Buffer.from(text).toString('hex')}', 'hex'))`;
