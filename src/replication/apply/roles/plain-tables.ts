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
 * settings. tell_session() in catalog/sql/replay/session-state.sql runs the same query, in which OID 0 means domains.
 */
export async function arePlain(catalog: ServerConnection, tables: readonly TableStatements[]): Promise<boolean> {
  if (tables.some(mayCallCode)) return false;
  const oids = `'{${tables.map(({ info }) => info.oid).join()}}'::pg_catalog.oid[]`;
  const [[names]] = await catalog.query(`SELECT multimaster.dependence_of(${oids} || 0::pg_catalog.oid || ARRAY(
    SELECT pg_catalog.pg_partition_ancestors(t)::pg_catalog.oid FROM pg_catalog.unnest(${oids}) t)) ->> 'names'`);
  return names === null;
}
