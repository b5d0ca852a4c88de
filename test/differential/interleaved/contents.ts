/** Describes everything that belongs to one run of a pair, in a form that does not depend on OIDs. */
import type { Session } from '../session.ts';

/** For each catalog with OIDs, its owner and its columns other than OIDs, parse trees, statistics and hints. */
const COMPARED_COLUMNS = `
SELECT attrelid::regclass,
  string_agg(attname || CASE WHEN attname LIKE '%owner' AND atttypid = 'oid'::regtype THEN '::regrole' ELSE '' END, ', '
  ORDER BY attnum)
FROM pg_attribute
WHERE attrelid IN (SELECT c.oid FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attname = 'oid'
    WHERE c.relnamespace = 'pg_catalog'::regnamespace AND c.relkind = 'r')
  AND attnum > 0 AND attname !~ '^rel(pages|tuples|all|has|replident)'
  AND (attname LIKE '%owner' OR atttypid <> ALL ('{oid,_oid,oidvector,xid,pg_node_tree}'::regtype[]))
GROUP BY 1`;

/** What the row `c` of a catalog does not show by itself. */
const DETAILS: Readonly<Record<string, string | undefined>> = {
  pg_attrdef: 'pg_get_expr(adbin, adrelid)',
  pg_authid: `shobj_description(oid, 'pg_authid'),
    ARRAY(SELECT setconfig::text FROM pg_db_role_setting WHERE setrole = c.oid),
    ARRAY(SELECT (member::regrole, grantor::regrole, admin_option)::text FROM pg_auth_members
      WHERE roleid = c.oid ORDER BY 1)`,
  pg_class: `pg_get_indexdef(oid), pg_get_expr(relpartbound, oid),
    (SELECT (indisvalid, indisclustered) FROM pg_index WHERE indexrelid = c.oid),
    (SELECT seqtypid::regtype FROM pg_sequence WHERE seqrelid = c.oid)`,
  pg_constraint: 'pg_get_constraintdef(oid)',
  pg_policy: 'polroles::regrole[], pg_get_expr(polqual, polrelid)',
  pg_proc: 'pg_get_function_sqlbody(oid)',
  pg_rewrite: 'pg_get_ruledef(oid)',
  pg_ts_config:
    'ARRAY(SELECT (maptokentype, mapdict::regdictionary) FROM pg_ts_config_map WHERE mapcfg = c.oid ORDER BY 1)',
  pg_type: 'ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = c.oid ORDER BY enumsortorder)',
};

/** The objects whose names begin with $1, in an order in which they can be dropped. */
const ROOTS = `
SELECT tableoid, oid, format('DROP SCHEMA %I CASCADE', nspname) FROM pg_namespace WHERE nspname ^@ $1
UNION ALL SELECT tableoid, oid, format('DROP PUBLICATION %I', pubname) FROM pg_publication WHERE pubname ^@ $1
UNION ALL SELECT tableoid, oid, format('DROP FOREIGN DATA WRAPPER %I CASCADE', fdwname) FROM pg_foreign_data_wrapper
  WHERE fdwname ^@ $1
UNION ALL SELECT tableoid, oid, format('DROP OWNED BY %s', defaclrole::regrole) FROM pg_default_acl
  WHERE defaclrole::regrole::text ^@ $1
UNION ALL SELECT tableoid, oid, format('DROP ROLE %I', rolname) FROM pg_authid WHERE rolname ^@ $1`;

/**
 * Lists the roots and all that depends on them. It omits the proxy's triggers, and also TOAST tables and the triggers
 * of constraints, whose names contain OIDs.
 */
const contentsQuery = (cases: readonly string[]): string => `
WITH RECURSIVE found (catalog, id) AS (
  SELECT tableoid, oid FROM (${ROOTS}) roots
  UNION SELECT d.* FROM found, LATERAL (
    SELECT classid, objid FROM pg_depend WHERE refclassid = catalog AND refobjid = id OFFSET 0) d
), objects AS (
  SELECT * FROM found, pg_describe_object(catalog, id, 0) name
  WHERE name !~ 'pg_toast|Trigger_|^trigger _?multimaster_'
), relations AS (
  SELECT name, c.* FROM objects, LATERAL (
    SELECT oid, relkind, relispopulated FROM pg_class WHERE oid = id AND tableoid = catalog OFFSET 0) c
)
SELECT concat_ws(' ', name, CASE catalog ${cases.join(' ')} END,
  ARRAY(SELECT (objsubid, description) FROM pg_description WHERE objoid = id AND classoid = catalog ORDER BY 1),
  ARRAY(SELECT DISTINCT pg_describe_object(refclassid, refobjid, refobjsubid) FROM pg_depend
    WHERE classid = catalog AND objid = id ORDER BY 1))
FROM objects
UNION ALL SELECT concat('columns of ', name, ' ', ARRAY(
  SELECT (attname, format_type(atttypid, atttypmod), attnotnull, attidentity, attgenerated, attstattarget, attacl)
  FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum)) FROM relations r
UNION ALL SELECT concat('rows of ', name, ' ', regexp_replace(query_to_xml(format(
  'SELECT to_jsonb(r) - ''id'' AS r FROM ONLY %s r ORDER BY 1', oid::regclass), true, true, '')::text,
  '<[^>]*>|\\s', '', 'g'))
FROM relations WHERE relkind IN ('r', 'm') AND relispopulated`;

/** Prepares a superuser's direct session for the functions below. */
export async function prepareObserver(session: Session): Promise<void> {
  const cases = (await session.rows(COMPARED_COLUMNS)).map((row) => {
    const [catalog, columns] = row.split('|');
    const values = `${columns}, ${DETAILS[catalog] ?? 'NULL'}`;
    return `WHEN '${catalog}'::regclass THEN (SELECT concat_ws(',', ${values}) FROM ${catalog} c WHERE oid = id)`;
  });
  await session.rows(`SET plan_cache_mode = force_generic_plan; SET jit = off; SET lock_timeout = '20s';
    PREPARE contents (text) AS ${contentsQuery(cases)}; PREPARE roots (text) AS ${ROOTS}`);
}

/**
 * Returns the objects, privileges and rows under the names with `prefix`. Concurrent statements can leave a reference
 * to a dropped object even on one server, so an error is part of the result, and OIDs are masked.
 */
export async function readContents(observer: Session, prefix: string): Promise<string[]> {
  const { lines, errors } = await observer.send({ query: `EXECUTE contents('${prefix}')` });
  const rows = lines.filter((line) => line.startsWith('row ')).map((line) => line.slice(4));
  if (errors.some((error) => !/^(XX000|55P03|42704)/.test(error)))
    throw new Error(`could not read a server: ${errors[0]}`);
  return (errors.length > 0 ? errors : rows)
    .map((line) => line.replaceAll(prefix, '@').replaceAll(/\d{5,}/g, 'OID'))
    .sort();
}

/** Returns the SQL that drops the objects whose names have `prefix`. */
export async function removalOf(observer: Session, prefix: string): Promise<string> {
  return (await observer.rows(`EXECUTE roots('${prefix}')`)).map((row) => row.split('|')[2]).join('; ');
}
