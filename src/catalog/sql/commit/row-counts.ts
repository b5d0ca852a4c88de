import { CATALOGS } from '../../../sql/catalog-writes.ts';

/**
 * SQL for any search_path: the rows of these relations that the backend has changed, in this transaction or in one
 * whose counts it has not reported yet. A rollback takes nothing back.
 */
export const changedRows = (...relations: readonly (number | string)[]): string =>
  `(${relations
    .flatMap((oid) =>
      ['inserted', 'updated', 'deleted'].map((kind) => `pg_catalog.pg_stat_get_xact_tuples_${kind}(${oid})`),
    )
    .join(' OPERATOR(pg_catalog.+) ')})`;

/** pg_largeobject_metadata, pg_largeobject. */
const LARGE_OBJECT_CATALOGS = [2995, 2613];
export const LARGE_OBJECT_ROWS = changedRows(...LARGE_OBJECT_CATALOGS);

/**
 * pg_authid, pg_auth_members, pg_db_role_setting, pg_database, pg_tablespace, pg_parameter_acl, pg_shdescription,
 * pg_shseclabel: system oids never change. And pg_event_trigger, which is each database's own, but as little seen.
 */
const SHARED = [1260, 1261, 2964, 1262, 1213, 6243, 2396, 3592, 3466];
export const SHARED_ROWS = changedRows(...SHARED);

/** What the fragments unseen_rows and unreported_rows count, beside the catalogs of the schema. 1214 is pg_shdepend. */
const UNSEEN_CATALOGS = [...LARGE_OBJECT_CATALOGS, ...SHARED, 1214];

/** For any search_path. */
function listOf(others: readonly number[]): string {
  const all = [...CATALOGS.map((name) => `pg_catalog.${name}`), ...others];
  return `'{${all.join(',')}}'::pg_catalog.regclass[]::pg_catalog.oid[]`;
}

export const SCHEMA_CATALOGS = listOf([]);
export const PROBED_CATALOGS = listOf(UNSEEN_CATALOGS);
