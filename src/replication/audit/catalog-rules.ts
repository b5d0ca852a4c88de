import type { Operation } from './row-counts.ts';

/** The catalogs that each node maintains for itself. pg_shdepend only follows the owners and privileges in others. */
const LOCAL: ReadonlySet<string> = new Set([
  ...['pg_statistic', 'pg_statistic_ext_data', 'pg_shdepend'],
  ...['pg_replication_origin', 'pg_subscription', 'pg_subscription_rel'],
]);

const OF_NEW_TABLE: ReadonlySet<string> = new Set(['pg_class', 'pg_attribute', 'pg_type', 'pg_index', 'pg_depend']);

/** The operations that a transaction has run on each catalog outside its schema statements. */
export type CatalogWrites = ReadonlyMap<string, ReadonlySet<Operation>>;

/** Whether a write outside a schema statement fits one of PostgreSQL's commands that fire no event trigger. */
export function isAccountedFor(
  catalog: string,
  operation: Operation,
  all: CatalogWrites,
  sendsLargeObjects: boolean,
): boolean {
  const has = (other: string, kind: Operation): boolean => all.get(other)?.has(kind) === true;
  if (LOCAL.has(catalog)) return true;
  if (catalog.startsWith('pg_largeobject')) return sendsLargeObjects;
  // CLUSTER and EXPLAIN ANALYZE CREATE TABLE AS create a table. The probe sends one that remains.
  if (OF_NEW_TABLE.has(catalog) && has('pg_class', 'INSERT')) return true;
  switch (operation) {
    case 'INSERT':
      // Any query can create the session's temporary schema. The schema digest covers other schemas.
      return catalog === 'pg_namespace';
    case 'UPDATE':
      // TRUNCATE, REINDEX and ANALYZE.
      if (catalog === 'pg_class' || catalog === 'pg_index') return true;
      // REASSIGN OWNED, whose effects the probe sends.
      return has('pg_shdepend', 'UPDATE') || has('pg_shdepend', 'DELETE');
    case 'DELETE':
      // lo_unlink() deletes the object's comment and label.
      return (catalog === 'pg_description' || catalog === 'pg_seclabel') && sendsLargeObjects;
  }
}
