// Assigns each column of each system catalog to a form in which the nodes compare it, or says why it is local.
import type { Catalog, Column, Comparable, Rows } from './forms.ts';
import { OBJECT_CATALOGS } from './objects.ts';
import { RELATION_CATALOGS } from './relations.ts';
import { SHARED_CATALOGS } from './shared.ts';

/** Raise this number with each change of the descriptions. Nodes compare them only if their numbers are equal. */
export const DESCRIPTION_FORMAT = 2;

const STATISTICS = { localBecause: 'ANALYZE runs on each server separately' };
const LARGE_OBJECTS = { localBecause: 'large objects are compared like the rows of a table' };
const SUBSCRIPTIONS = { localBecause: 'only one node at a time runs a subscription' };

export const SYSTEM_CATALOGS: Readonly<Record<string, Catalog>> = {
  ...RELATION_CATALOGS,
  ...OBJECT_CATALOGS,
  ...SHARED_CATALOGS,
  pg_statistic: STATISTICS,
  pg_statistic_ext_data: STATISTICS,
  pg_largeobject: LARGE_OBJECTS,
  pg_largeobject_metadata: LARGE_OBJECTS,
  pg_subscription: SUBSCRIPTIONS,
  pg_subscription_rel: SUBSCRIPTIONS,
  pg_replication_origin: { localBecause: "it records the server's own progress" },
  pg_shdepend: { localBecause: 'it follows from owners, privileges and policies, which are compared' },
  pg_init_privs: { localBecause: 'it only tells pg_dump which privileges to omit' },
};

/** The text of one row of a catalog. Each kind of column has its own part, which can be empty. */
export type Description = { readonly object: string } & Readonly<Record<Comparable, string>>;

/** Whether the object `i` is permanent, and belongs neither to PostgreSQL nor to the proxy. 2200 is schema public. */
const isUsersObject = (catalog: string, oid: string): string => `
  (${oid} >= 16384 OR ${oid} = 2200 AND ${catalog} = 'pg_namespace'::regclass)
  AND coalesce(i.schema, CASE i.type WHEN 'schema' THEN i.name END, '')
    !~ '^(pg_catalog|information_schema|multimaster|pg_toast|pg_(toast_)?temp_[0-9]+)$'
  AND i.identity !~ '(^| on )(multimaster|pg_temp(_[0-9]+)?)[.]'
  AND NOT EXISTS (
    SELECT FROM pg_statistic_ext s JOIN pg_class c ON c.oid = s.stxrelid
    WHERE s.tableoid = ${catalog} AND s.oid = ${oid} AND c.relpersistence = 't' OFFSET 0)`;

function describe(columns: readonly Column[], comparable: Comparable): string {
  const parts = columns.flatMap((column) =>
    column.use === 'compared' && column.comparable === comparable
      ? [`'${column.name}=' || nullif((${column.sql})::text, '')`]
      : [],
  );
  return `concat_ws(' ', ${[...parts, 'NULL'].join(', ')}) AS "${comparable}"`;
}

/** Returns a query for the descriptions of a catalog's rows that meet `filter`, followed by the columns in `more`. */
export function queryOf(catalog: string, rows: Rows, columns: readonly Column[], filter = 'true', more = ''): string {
  const { owner, name = `i.type || ' ' || i.identity`, where = 'true' } = rows;
  const parts = (['always', 'deparsed', 'sameMajor'] as const).map((comparable) => describe(columns, comparable));
  const select = `SELECT (${name})::text AS object, ${parts.join(', ')}${more} FROM ${catalog} x`;
  if (owner === undefined) return `${select} WHERE ${where} AND ${filter}`;
  const [classid, oid, column = '0'] = owner;
  return `${select}, pg_identify_object(${classid}, ${oid}, ${column}) i
    WHERE ${where} AND ${filter} AND ${isUsersObject(classid, oid)}`;
}

/** A WITH clause that the queries need. `hasSequenceTable` tells whether multimaster.sequence exists. */
export const withInterleaved = (hasSequenceTable: boolean): string =>
  `WITH interleaved (oid) AS NOT MATERIALIZED (
    SELECT ${hasSequenceTable ? 'sequence::oid FROM multimaster.sequence' : '0::oid'})`;

/** Returns queries for all descriptions of a database. */
export function descriptionQueries(hasSequenceTable: boolean): string[] {
  return Object.entries(SYSTEM_CATALOGS).flatMap(([name, catalog]) =>
    'rows' in catalog
      ? catalog.rows.map((rows) => `${withInterleaved(hasSequenceTable)} ${queryOf(name, rows, catalog.columns)}`)
      : [],
  );
}
