import type { ServerConnection } from '../../postgres/connection.ts';
import { literal } from '../../runtime/sql-text.ts';

/** Returns the extension that a statement of a dump creates, if any. */
export const createdExtension = (statement: string): string | undefined =>
  /^CREATE EXTENSION IF NOT EXISTS ("?)(.+?)\1 WITH SCHEMA /.exec(statement)?.[2];

/**
 * Returns the search_path with which to start the session that creates an extension. Some scripts, such as that of
 * postgis_topology, switch to the session's initial path, and expect to find the extensions that they require.
 *
 * The path has only those extensions' schemas, which PostgreSQL puts on the script's path in any case. Their names must
 * be printable ASCII, because a startup parameter is not converted, and ends at a tab or newline.
 */
export async function initialSearchPath(connection: ServerConnection, extension: string): Promise<string> {
  const schemas = await connection.query(`
    SELECT pg_catalog.quote_ident(n.nspname) FROM pg_catalog.pg_extension e
    JOIN pg_catalog.pg_namespace n ON n.oid = e.extnamespace
    WHERE n.nspname ~ '^[ -~]+$' AND n.nspname <> 'pg_catalog' AND e.extname = ANY (ARRAY(
      SELECT pg_catalog.unnest(v.requires) FROM pg_catalog.pg_available_extension_versions() v
      JOIN pg_catalog.pg_available_extensions() a ON (a.name, a.default_version) = (v.name, v.version)
      WHERE v.name = ${literal(extension)}))`);
  return ['pg_catalog', ...schemas.flat(), 'pg_temp'].join(', ');
}
