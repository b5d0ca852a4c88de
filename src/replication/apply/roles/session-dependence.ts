import type { ServerConnection } from '../../../postgres/connection.ts';
import type { TableStatements } from '../rows/statements.ts';

/**
 * Whether a constraint, generated column or index of these tables may depend on the session that writes their rows.
 * tell_session() in catalog/sql/replay/session-state.sql omits its message by the same test. OID 0 stands for domains.
 */
export async function dependsOnSession(catalog: ServerConnection, tables: Iterable<TableStatements>): Promise<boolean> {
  const oids = `'{${[0, ...Iterator.from(tables).map(({ info }) => info.oid)].join()}}'::pg_catalog.oid[]`;
  const [[names]] = await catalog.query(`SELECT multimaster.dependence_of(${oids} || ARRAY(
    SELECT pg_catalog.pg_partition_ancestors(t)::pg_catalog.oid FROM pg_catalog.unnest(${oids}) t)) ->> 'names'`);
  return names !== null;
}
