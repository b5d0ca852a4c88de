import { CATALOGS } from '../../sql/catalog-writes.ts';

/** For any search_path. */
function listOf(others: readonly number[]): string {
  const all = [...CATALOGS.map((name) => `pg_catalog.${name}`), ...others];
  return `'{${all.join(',')}}'::pg_catalog.regclass[]::pg_catalog.oid[]`;
}

const ALL = listOf([]);

/** Rows of a catalog that this backend has changed: in this transaction, or in one whose counts are not reported. */
const changedRows = (catalog: string): string =>
  ['inserted', 'updated', 'deleted']
    .map((kind) => `pg_catalog.pg_stat_get_xact_tuples_${kind}(${catalog})`)
    .join(' OPERATOR(pg_catalog.+) ');

const ALL_CHANGED_ROWS = `(SELECT sum(${changedRows('c')})::text FROM unnest(${ALL}) c)`;

const LOCKED = `SELECT l.relation FROM pg_locks l
  WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.relation = ANY (${ALL})`;

const EXPLAINED = `coalesce(nullif(current_setting('multimaster.locked_catalogs', true), ''), '{}')::oid[]`;

/** Changed rows of pg_class from which on a transaction has so many locks that reading them all takes too long. */
const MANY_RELATIONS = 2000;

/** Whether it has changed one of the catalogs that hold the schema, or of `others`: by counters, for any search_path. */
export const changedCatalogs = (others: readonly number[]): string => `EXISTS (
    SELECT FROM pg_catalog.unnest(${listOf(others)}) c WHERE ${changedRows('c')} OPERATOR(pg_catalog.>) 0)`;

/**
 * Refuses writes to system catalogs that the other nodes are not told of: in a function, a WITH query or through a
 * view, and by pg_import_system_collations(). No decoder sees them, and they fire no event trigger.
 *
 * Such a write keeps its lock on the catalog until the transaction ends. A few schema statements do so too: so the
 * locks are noted behind each (`multimaster.locked_catalogs`), and any other is refused before the next one and at
 * COMMIT. The locks are read only where the count of changed rows is not `multimaster.catalog_rows` any more.
 */
export const CATALOG_WRITES_SQL = `
-- For the proxy's own functions that write to a catalog.
CREATE OR REPLACE FUNCTION multimaster.explain_locks(catalogs regclass[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.locked_catalogs',
    ARRAY(SELECT DISTINCT unnest(${EXPLAINED} || catalogs::oid[]))::text, true);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.note_catalog_locks() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  changed text := ${ALL_CHANGED_ROWS};
BEGIN
  IF changed = current_setting('multimaster.catalog_rows', true) AND current_setting('track_counts') = 'on' THEN
    RETURN;
  END IF;
  PERFORM set_config('multimaster.catalog_rows', changed, true);
  IF ${changedRows(`'pg_class'::regclass`)} < ${MANY_RELATIONS} THEN
    PERFORM multimaster.explain_locks(ARRAY(${LOCKED})::regclass[]);
  ELSE
    PERFORM multimaster.explain_locks(ARRAY(SELECT c FROM unnest(${ALL}) c WHERE ${changedRows('c')} > 0)::regclass[]);
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_catalog_writes() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  is_counted boolean := current_setting('track_counts') = 'on';
  written regclass;
BEGIN
  IF is_counted AND ${ALL_CHANGED_ROWS} = coalesce(nullif(current_setting('multimaster.catalog_rows', true), ''), '0')
  THEN RETURN; END IF;
  SELECT l.relation INTO written FROM (${LOCKED}) l
  WHERE l.relation <> ALL (${EXPLAINED}) AND (${changedRows('l.relation')} > 0 OR NOT is_counted)
    -- REASSIGN OWNED keeps the locks of some catalogs that have owners, and the other nodes are told of it (owners.ts).
    AND NOT (multimaster.owners_changed() AND l.relation <> 'pg_class'::regclass AND EXISTS (
      SELECT FROM pg_attribute a WHERE a.attrelid = l.relation AND a.attname ~ 'owner$'));
  IF FOUND THEN
    RAISE EXCEPTION 'this change of system catalog "%" cannot be repeated on the other nodes', written
      USING ERRCODE = 'feature_not_supported', DETAIL = 'It was made inside a function or another statement.',
        HINT = CASE written WHEN 'pg_collation'::regclass THEN 'Use CREATE COLLATION for each collation that you need.'
          ELSE 'Send the INSERT, UPDATE or DELETE as a statement of its own, with the name of the catalog.' END;
  END IF;
  PERFORM multimaster.note_catalog_locks();
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_catalog_locks() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' THEN RETURN; END IF;
  -- The schema was renamed, which on_own_check() refuses.
  IF to_regnamespace('multimaster') IS NULL THEN RETURN; END IF;
  IF tg_event = 'ddl_command_end' THEN
    PERFORM multimaster.note_catalog_locks();
  -- Inside another schema statement the locks may be that one's.
  ELSIF coalesce(current_setting('multimaster.ddl_stack', true), '') = '' THEN
    PERFORM multimaster.refuse_catalog_writes();
  END IF;
END
$function$;
`;

/** After PRIVILEGES_SQL: every session that commits or changes the schema asks. */
export const CATALOG_WRITES_PRIVILEGES_SQL = `
GRANT EXECUTE ON FUNCTION multimaster.explain_locks(regclass[]), multimaster.note_catalog_locks(),
  multimaster.refuse_catalog_writes() TO PUBLIC;
`;
