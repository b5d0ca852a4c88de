import { CATALOGS } from '../../../sql/catalog-writes.ts';

/**
 * Returns SQL that counts the rows that the backend has changed in these relations. The count includes changes that
 * were rolled back, and earlier transactions whose statistics have not been flushed. Works with any search_path.
 */
export const changedRows = (...relations: readonly (number | string)[]): string =>
  `(${relations
    .flatMap((oid) =>
      ['inserted', 'updated', 'deleted'].map((kind) => `pg_catalog.pg_stat_get_xact_tuples_${kind}(${oid})`),
    )
    .join(' OPERATOR(pg_catalog.+) ')})`;

/** The OIDs of pg_largeobject_metadata and pg_largeobject. */
const LARGE_OBJECT_CATALOGS = [2995, 2613];
export const LARGE_OBJECT_ROWS = changedRows(...LARGE_OBJECT_CATALOGS);

/**
 * The fixed OIDs of the shared catalogs pg_authid, pg_auth_members, pg_db_role_setting, pg_database, pg_tablespace,
 * pg_parameter_acl, pg_shdescription and pg_shseclabel. The last entry is pg_event_trigger: it is not shared, but its
 * changes fire no event trigger either.
 */
const SHARED = [1260, 1261, 2964, 1262, 1213, 6243, 2396, 3592, 3466];
export const SHARED_ROWS = changedRows(...SHARED);

/** The changed rows of pg_authid, pg_auth_members and pg_db_role_setting. */
export const ROLE_ROWS = changedRows(1260, 1261, 2964);

/** Also those of pg_database and pg_parameter_acl, which store privileges. */
export const ROLE_AND_DATABASE_ROWS = changedRows(1260, 1261, 2964, 1262, 6243);

/** The catalogs that the probe checks for changes in addition to the schema catalogs. 1214 is pg_shdepend. */
const UNSEEN_CATALOGS = [...LARGE_OBJECT_CATALOGS, ...SHARED, 1214];

/** Returns an SQL array with the OIDs of CATALOGS and `others`. Works with any search_path. */
function catalogOidsWith(others: readonly number[]): string {
  const all = [...CATALOGS.map((name) => `pg_catalog.${name}`), ...others];
  return `'{${all.join(',')}}'::pg_catalog.regclass[]::pg_catalog.oid[]`;
}

export const SCHEMA_CATALOGS = catalogOidsWith([]);
export const PROBED_CATALOGS = catalogOidsWith(UNSEEN_CATALOGS);
