import type { Role } from '../sql/scopes/schema.ts';
import { IS_VOLATILE } from './compiled-functions.ts';
import { HARMLESS_LIBRARIES } from './side-effects.ts';

/** Returns SQL for a query's rows as a JSON array. Cast OIDs to int8 in the query, or they become JSON strings. */
const rows = (query: string): string => `(SELECT coalesce(pg_catalog.json_agg(r), '[]') FROM (${query}) r)`;

const OWN_SCHEMA = `coalesce(pg_catalog.to_regnamespace('multimaster')::oid, 0)`;
const LOOSE_COLLATIONS = 'SELECT oid FROM loose_collation';

/** SQL for the roles that have any of the given privileges on relation `c` or on one of its columns. */
const grantees = (privileges: string): string => `ARRAY(
  SELECT DISTINCT g.grantee::int8 FROM (
    SELECT c.relacl UNION ALL SELECT attacl FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attacl IS NOT NULL
  ) a (acl), pg_catalog.aclexplode(CASE WHEN pg_catalog.cardinality(a.acl) > 0 THEN a.acl END) g
  WHERE g.privilege_type = ANY ('{${privileges}}'))`;

/**
 * Reads the catalog data from which the scopes of statements are derived. It is a single statement, so that all parts
 * use one snapshot. Expressions are returned as stored trees, because deparsing them would lock their tables.
 */
export const LOCK_CATALOG = String.raw`
WITH relation AS (
  SELECT oid, relname, relnamespace, relkind, relrowsecurity, relowner, relacl FROM pg_catalog.pg_class
  WHERE oid >= 16384 AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'
    AND relnamespace <> (SELECT ${OWN_SCHEMA})
), loose_collation AS (SELECT oid FROM pg_catalog.pg_collation WHERE NOT collisdeterministic)
SELECT ${rows(`
  SELECT c.oid::int8, n.nspname AS schema, relname AS name, relkind AS kind, relrowsecurity AS "hasRowSecurity",
    relowner::int8 || ${grantees('UPDATE,DELETE,TRUNCATE')} AS lockers, ${grantees('INSERT')} AS inserters
  FROM relation c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace`)} AS relations,
${rows(`
  SELECT u.oid::int8, rolname AS name, rolsuper AS "isSuperuser", ARRAY(
    SELECT roleid::int8 FROM pg_catalog.pg_auth_members WHERE member = u.oid
    UNION ALL SELECT 'pg_database_owner'::regrole::oid::int8 FROM pg_catalog.pg_database
    WHERE datdba = u.oid AND datname = pg_catalog.current_database()) AS "memberOf"
  FROM pg_catalog.pg_roles u`)} AS roles,
${rows(`SELECT inhrelid::int8 AS relation, inhparent::int8 AS parent FROM pg_catalog.pg_inherits`)} AS parents,
${rows(`
  SELECT attrelid::int8 AS relation, attnum AS number, attname AS name, adbin::text AS tree,
    atttypid::int8 AS type, attcollation NOT IN (${LOOSE_COLLATIONS}) AS "isDeterministic",
    attidentity <> '' AS "isIdentity", attgenerated <> '' AS "isGenerated"
  FROM pg_catalog.pg_attribute LEFT JOIN pg_catalog.pg_attrdef ON adrelid = attrelid AND adnum = attnum
  WHERE attrelid = ANY (ARRAY(SELECT oid FROM relation WHERE relkind <> 'S')) AND attnum > 0 AND NOT attisdropped
  ORDER BY attrelid, attnum`)} AS columns,
${rows(`
  SELECT indrelid::int8 AS relation, c.relname AS name, (indkey::int2[])[0:indnkeyatts - 1] AS numbers,
    ARRAY(
      SELECT indkey[n] FROM pg_catalog.generate_series(0, indnkeyatts - 1) n
      WHERE indkey[n] > 0 AND indcollation[n] NOT IN (${LOOSE_COLLATIONS}) AND CASE WHEN indisexclusion THEN EXISTS (
        SELECT FROM pg_catalog.pg_constraint k JOIN pg_catalog.pg_operator o ON o.oid = k.conexclop[n + 1]
        WHERE k.conrelid = indrelid AND k.conindid = indexrelid AND o.oprname = '=' AND o.oid < 16384
      ) ELSE indclass[n] < 16384 END) AS equal,
    pg_catalog.concat(indexprs, indpred) AS tree, indisunique AS "isUnique", indisvalid AS "isValid",
    indnullsnotdistinct AS "nullsAreEqual", NOT indimmediate AS "isDeferrable"
  FROM pg_catalog.pg_index JOIN pg_catalog.pg_class c ON c.oid = indexrelid
  WHERE indrelid >= 16384 AND (indisunique OR indisexclusion) AND NOT c.relispartition
    AND c.relnamespace <> 'pg_toast'::regnamespace`)} AS keys,
${rows(`
  SELECT conrelid::int8 AS relation, conkey AS numbers, confrelid::int8 AS parent, confkey AS "parentNumbers",
    confupdtype AS "onUpdate", confdeltype AS "onDelete", condeferrable AS "isDeferrable"
  FROM pg_catalog.pg_constraint WHERE contype = 'f' AND conparentid = 0`)} AS "foreignKeys",
${rows(String.raw`
  SELECT tgrelid::int8 AS relation, tgfoid::int8 AS function, tgtype AS type, tgattr::int2[] AS numbers,
    tgdeferrable AS "isDeferrable", tgqual::text AS tree,
    pg_catalog.array_remove(ARRAY[tgoldtable, tgnewtable], NULL) AS "transitionTables",
    CASE WHEN p.prosrc IN ('moddatetime', 'insert_username', 'suppress_redundant_updates_trigger',
      'tsvector_update_trigger_byid', 'tsvector_update_trigger_bycolumn')
    THEN pg_catalog.split_part(pg_catalog.encode(tgargs, 'escape'), E'\\000', 1) END AS assigned
  FROM pg_catalog.pg_trigger JOIN pg_catalog.pg_proc p ON p.oid = tgfoid
  WHERE tgparentid = 0 AND NOT (tgisinternal AND tgfoid < 16384)
    AND p.pronamespace <> (SELECT ${OWN_SCHEMA})`)} AS triggers,
${rows(`
  SELECT ev_class::int8 AS relation, CASE ev_type WHEN '1' THEN 'read' ELSE 'rule' END AS use, ev_action::text AS tree
    FROM pg_catalog.pg_rewrite WHERE ev_class = ANY (ARRAY(SELECT oid FROM relation WHERE relkind <> 'm'))
  UNION ALL SELECT polrelid::int8, 'read', pg_catalog.concat(polqual, polwithcheck) FROM pg_catalog.pg_policy
  UNION ALL SELECT conrelid::int8, 'write', conbin::text FROM pg_catalog.pg_constraint
    WHERE oid >= 16384 AND conbin IS NOT NULL
  UNION ALL SELECT indrelid::int8, 'write', pg_catalog.concat(indexprs, indpred) FROM pg_catalog.pg_index
    WHERE indexprs IS NOT NULL OR indpred IS NOT NULL
  UNION ALL SELECT partrelid::int8, 'partition', CASE n WHEN 0 THEN partexprs::text ELSE ':varattno ' || n END
    FROM pg_catalog.pg_partitioned_table, pg_catalog.unnest(partattrs::int2[]) n
  UNION ALL SELECT 0, 'write', ':funcid ' || castfunc::int8 FROM pg_catalog.pg_cast
    WHERE castfunc >= 16384`)} AS expressions,
${rows(`
  SELECT oid::int8, typname AS name, typtype = 'e' AS "isEnum", typbasetype::int8 AS base,
    typtypmod <> -1 OR typcollation IN (${LOOSE_COLLATIONS}) AS "altersValues", typdefaultbin::text AS tree
  FROM pg_catalog.pg_type WHERE oid >= 16384 AND typtype IN ('d', 'e')`)} AS types,
${rows(`
  SELECT p.oid::int8, n.nspname AS schema, proname AS name, l.lanname AS language,
    CASE WHEN l.lanname IN ('sql', 'plpgsql') THEN prosrc ELSE '' END AS body, prokind = 'a' AS "isAggregate",
    l.lanname IN ('c', 'internal') AND prokind <> 'a' AND prorettype <> 'pg_catalog.trigger'::regtype
      AND (NOT ${IS_VOLATILE} OR coalesce(probin, '') = ANY ('{${HARMLESS_LIBRARIES}}')) AS "isHarmless",
    coalesce((SELECT typtype IN ('c', 'p') FROM pg_catalog.pg_type t WHERE t.oid = proargtypes[0]), false)
      AS "takesRow",
    pg_catalog.concat(prosqlbody, proargdefaults, (
      SELECT pg_catalog.concat_ws(' :funcid ', '', aggtransfn::oid, aggfinalfn::oid, aggcombinefn::oid,
        aggmtransfn::oid, aggminvtransfn::oid, aggmfinalfn::oid)
      FROM pg_catalog.pg_aggregate WHERE aggfnoid = p.oid)) AS tree
  FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = pronamespace
    JOIN pg_catalog.pg_language l ON l.oid = prolang
  WHERE p.oid >= 16384 AND n.nspname <> 'multimaster' AND n.nspname !~ '^pg_temp'`)} AS functions,
${rows(`SELECT oprname AS name, oprcode::oid::int8 AS function FROM pg_catalog.pg_operator WHERE oid >= 16384`)}
  AS operators,
(SELECT pg_catalog.json_object_agg(oid, CASE WHEN oid < 16384 THEN proname ELSE '' END) FROM pg_catalog.pg_proc
  WHERE oid < 16384 OR pronamespace = (SELECT ${OWN_SCHEMA})) AS builtins`;

interface Named {
  readonly oid: number;
  readonly name: string;
}

type RelationRows<Row> = readonly Readonly<Row & { relation: number }>[];

/** The result of LOCK_CATALOG. Each `numbers` field has column numbers, and each `tree` is a pg_node_tree as text. */
export interface LockCatalog {
  readonly roles: Role[];
  readonly relations: readonly (Named & {
    schema: string;
    kind: string;
    hasRowSecurity: boolean;
    lockers: number[];
    inserters: number[];
  })[];
  readonly parents: RelationRows<{ parent: number }>;
  readonly columns: RelationRows<{
    number: number;
    name: string;
    tree: string | null;
    type: number;
    isDeterministic: boolean;
    isIdentity: boolean;
    isGenerated: boolean;
  }>;
  readonly keys: RelationRows<{
    name: string;
    numbers: number[];
    equal: number[];
    tree: string;
    isUnique: boolean;
    isValid: boolean;
    nullsAreEqual: boolean;
    isDeferrable: boolean;
  }>;
  readonly foreignKeys: RelationRows<{
    numbers: number[];
    parent: number;
    parentNumbers: number[];
    onUpdate: string;
    onDelete: string;
    isDeferrable: boolean;
  }>;
  readonly triggers: RelationRows<{
    function: number;
    type: number;
    numbers: number[];
    isDeferrable: boolean;
    tree: string | null;
    assigned: string | null;
    transitionTables: string[];
  }>;
  /** Stored expressions. For casts and domain constraints, which belong to no relation, `relation` is 0. */
  readonly expressions: RelationRows<{ use: 'read' | 'write' | 'rule' | 'partition'; tree: string }>;
  readonly types: readonly (Named & { isEnum: boolean; base: number; altersValues: boolean; tree: string | null })[];
  readonly functions: readonly (Named & {
    schema: string;
    language: string;
    body: string;
    isAggregate: boolean;
    isHarmless: boolean;
    takesRow: boolean;
    tree: string;
  })[];
  readonly operators: readonly { name: string; function: number }[];
  /** The names of built-in functions, by OID. The proxy's own functions are included with an empty name. */
  readonly builtins: Readonly<Record<string, string>>;
}
