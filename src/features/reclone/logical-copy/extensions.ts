import type { ServerConnection } from '../../../postgres/connection.ts';
import { literal } from '../../../runtime/sql-text.ts';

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

/**
 * PostgreSQL has no ALTER EXTENSION ... OWNER TO, so the statements write the catalogs as REASSIGN OWNED would. The
 * bootstrap superuser's objects have no row in pg_shdepend.
 */
const SET_EXTENSION_OWNER = `
UPDATE pg_catalog.pg_extension SET extowner = %2$L::pg_catalog.regrole WHERE extname = %1$L;
DELETE FROM pg_catalog.pg_shdepend d USING pg_catalog.pg_extension e, pg_catalog.pg_database b
WHERE e.extname = %1$L AND b.datname = pg_catalog.current_database()
  AND (d.dbid, d.classid, d.objid, d.deptype) = (b.oid, e.tableoid, e.oid, 'o');
INSERT INTO pg_catalog.pg_shdepend
SELECT b.oid, e.tableoid, e.oid, 0, 'pg_catalog.pg_authid'::pg_catalog.regclass, e.extowner, 'o'
FROM pg_catalog.pg_extension e, pg_catalog.pg_database b
WHERE e.extname = %1$L AND b.datname = pg_catalog.current_database() AND e.extowner >= 16384;`;

/** A column's sequence changes its owner together with its table. */
const OWNERS = `
SELECT CASE d.classid WHEN 'pg_catalog.pg_extension'::pg_catalog.regclass
  THEN pg_catalog.format(${literal(SET_EXTENSION_OWNER)},
    (SELECT e.extname FROM pg_catalog.pg_extension e WHERE e.oid = d.objid), d.refobjid::pg_catalog.regrole)
  ELSE pg_catalog.format('ALTER %s %s OWNER TO %I;', CASE i.type WHEN 'statistics object' THEN 'statistics'
    WHEN 'composite type' THEN 'type' ELSE pg_catalog.replace(i.type, '-', ' ') END, i.identity, r.rolname) END
FROM pg_catalog.pg_shdepend d JOIN pg_catalog.pg_authid r ON r.oid = d.refobjid AND NOT r.rolsuper
  JOIN pg_catalog.pg_database b ON b.oid = d.dbid AND b.datname = pg_catalog.current_database(),
  LATERAL (SELECT * FROM pg_catalog.pg_identify_object(d.classid, d.objid, 0) OFFSET 0) i
WHERE d.deptype = 'o' AND (d.classid = 'pg_catalog.pg_extension'::pg_catalog.regclass OR (
  SELECT pg_catalog.bool_or(m.deptype = 'e') AND NOT pg_catalog.bool_or(m.deptype = 'i' OR m.deptype = 'a'
    AND i.type = 'sequence')
  FROM pg_catalog.pg_depend m WHERE m.classid = d.classid AND m.objid = d.objid AND m.objsubid = 0))
ORDER BY d.objid`;

/**
 * Returns the statements that give extensions and their objects back to the ordinary roles that own them on the donor.
 * After a dump, the superuser who restores it would own them, and their SECURITY DEFINER functions would run as that.
 */
export async function extensionOwners(connection: ServerConnection): Promise<string> {
  return (await connection.query(OWNERS)).flat().join('\n');
}
