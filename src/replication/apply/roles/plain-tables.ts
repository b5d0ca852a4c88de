import type { ServerConnection } from '../../../postgres/connection.ts';
import type { TableStatements } from '../rows/statements.ts';

const mayCallCode = ({ info }: TableStatements): boolean =>
  info.isView ||
  info.hasTriggers ||
  info.access.hasCode ||
  info.evaluatesCode === true ||
  info.foreignKeys.some(({ parentAccess }) => parentAccess.hasCode);

/**
 * Whether a replay of these tables' rows calls no user-defined code, and evaluates nothing that depends on the client's
 * settings.
 */
export async function arePlain(catalog: ServerConnection, tables: readonly TableStatements[]): Promise<boolean> {
  if (tables.some(mayCallCode)) return false;
  const oids = `'{${tables.map(({ info }) => info.oid).join()}}'::pg_catalog.oid[]`;
  const [[depends]] = await catalog.query(`SELECT multimaster.depends_on_session(${oids})`);
  return depends === 'f';
}
