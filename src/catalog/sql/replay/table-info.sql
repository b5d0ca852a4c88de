-- Describes a table for replay (replication/apply/rows/table-info.ts). Planning these queries takes far longer than
-- running them, so they are in a function, which caches its plans. A prepared statement would cache its plan too, but
-- is unsafe: a table owner's code runs in the same session during replay, and could replace the statement.

-- @install

-- Returns what replay must know about a table as JSON, or null if there is no such table. "inserted" lists the columns
-- that an INSERT will name, or is null.
CREATE OR REPLACE FUNCTION multimaster.table_info(schema_name name, table_name name, inserted name[]) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
{{plan_by_key}} AS $function$
DECLARE
  relation oid := (
    SELECT c.oid FROM pg_class c
    WHERE c.relname = table_name AND c.relnamespace = (SELECT n.oid FROM pg_namespace n WHERE n.nspname = schema_name));
  keys json;
BEGIN
  IF EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = relation AND k.contype = 'f') THEN
    keys := (
      -- `conenforced` and `conperiod` exist from PostgreSQL 18 on.
      SELECT json_agg(json_build_object(
        'oid', k.oid,
        'name', k.conname,
        'columns', {{column_names(k.conrelid, k.conkey)}},
        'parentSchema', pn.nspname,
        'parent', p.relname,
        'parentPartitioned', p.relkind = 'p',
        'parentAccess', {{table_access(p, NULL::name[])}},
        'parentColumns', {{column_names(k.confrelid, k.confkey)}},
        'parentOperators', {{operator_names(k.conpfeqop)}},
        'childOperators', {{operator_names(k.conffeqop)}},
        'deferrable', k.condeferrable,
        'period', to_jsonb(k) @> '{"conperiod": true}'
      ))
      FROM pg_constraint k
      JOIN pg_class p ON p.oid = k.confrelid
      JOIN pg_namespace pn ON pn.oid = p.relnamespace
      -- A key that references a partitioned table has an extra constraint for each partition. These are skipped.
      LEFT JOIN pg_constraint root ON root.oid = k.conparentid AND root.conrelid = k.conrelid
      WHERE k.conrelid = relation AND k.contype = 'f' AND root.oid IS NULL
        AND NOT to_jsonb(k) @> '{"conenforced": false}'
        -- Skip a foreign key that PostgreSQL does not check either, after ALTER TABLE ... DISABLE TRIGGER ALL.
        AND NOT EXISTS (SELECT FROM pg_trigger t WHERE t.tgconstraint = k.oid AND t.tgrelid = k.conrelid
          AND t.tgenabled = 'D' AND t.tgfoid = '"RI_FKey_check_ins"'::regproc));
  END IF;
  -- The subqueries compare with the variable, not with c.oid. For a correlated EXISTS, the planner may hash a whole
  -- catalog.
  RETURN (SELECT json_build_object(
    'oid', c.oid,
    'access', {{table_access(c, inserted)}},
    'columns', (
      SELECT json_agg(json_build_object(
        'name', a.attname,
        'type', format_type(a.atttypid, a.atttypmod),
        'base', CASE WHEN t.typtype = 'd' THEN ({{base_type}} AND EXISTS (
          SELECT FROM below d JOIN pg_constraint k ON k.contypid = d.domain WHERE {{may_be_violated}})) END,
        'bare', CASE WHEN t.typtype = 'd' THEN ({{base_type}}) END,
        'lossy', {{is_lossy(a.atttypid)}},
        'generated', a.attgenerated <> '',
        'computed', (
          SELECT json_build_object('expression', pg_get_expr(g.adbin, g.adrelid), 'from', (
            SELECT coalesce(json_agg(f.attname ORDER BY f.attnum), '[]') FROM pg_attribute f
            WHERE f.attrelid = g.adrelid AND f.attnum <> g.adnum AND EXISTS (
              SELECT FROM pg_depend d WHERE d.classid = 'pg_attrdef'::regclass AND d.objid = g.oid
                AND d.refclassid = 'pg_class'::regclass AND d.refobjid = f.attrelid AND d.refobjsubid = f.attnum)))
          FROM pg_attrdef g WHERE a.attgenerated = 's' AND g.adrelid = a.attrelid AND g.adnum = a.attnum),
        'identityAlways', a.attidentity = 'a',
        'unique', EXISTS (
          SELECT FROM pg_index i WHERE i.indrelid = relation AND i.indisunique AND i.indexprs IS NULL
            AND i.indpred IS NULL AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1])),
        'indexed', EXISTS (SELECT FROM ({{indexed_columns}}) x WHERE x.attnum = a.attnum AND x.n = 1),
        'equals', (
          SELECT {{operator_name(ao.amopopr)}}
          FROM ({{indexed_columns}}) x
          JOIN pg_opclass oc ON oc.oid = x.opclass
          JOIN pg_amop ao ON ao.amopfamily = oc.opcfamily AND ao.amopstrategy = 3
            AND ao.amoplefttype = oc.opcintype AND ao.amoprighttype = oc.opcintype
          WHERE x.attnum = a.attnum ORDER BY x.indisreplident DESC, x.indisprimary DESC, x.n LIMIT 1),
        'array', CASE WHEN t.typtype IN ('b', 'e', 'r', 'm') AND t.typdelim = ',' AND t.typarray <> 0
          THEN format_type(t.typarray, -1) END
      ) ORDER BY a.attnum)
      FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
      WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped),
    'foreignKeys', keys,
    'uncheckedConstraint', (
      SELECT min(k.conname::text) {{from_deferrable_keys}} AND t.tgenabled NOT IN ('A', 'R')),
    'deferrable', EXISTS (SELECT {{from_deferrable_keys}}),
    'isView', c.relkind = 'm',
    'isPartitioned', c.relkind = 'p',
    'root', CASE WHEN c.relispartition THEN pg_partition_root(c.oid)::oid END,
    'beforeInsert', {{has_trigger({{before_insert_of_row}})}},
    'beforeUpdate', {{has_trigger({{before_update_of_row}})}},
    'hasTriggers', EXISTS (
      SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND NOT t.tgisinternal AND t.tgenabled IN ('A', 'R')
        AND NOT {{has_replay_condition}}),
    'hasChecksums', EXISTS (
      SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND {{adds_checksums}}),
    'evaluatesCode', multimaster.evaluates_user_code(relation, inserted),
    -- A cheap test of whether the table may call user-defined functions. Most tables do not, and the exact test takes a
    -- millisecond.
    'callsFunctions', c.relchecks > 0
      OR EXISTS (SELECT FROM pg_attribute a
        WHERE a.attrelid = relation AND (a.attgenerated <> '' OR a.atttypid >= 16384))
      OR EXISTS (SELECT FROM pg_index i
        WHERE i.indrelid = relation AND (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL))
  )::text FROM pg_class c WHERE c.oid = relation);
END
$function$;

-- @export may_access_all_rows(role, table)
-- Whether a role can read and write all rows of a table.
multimaster.may_write({{role}}, {{table}}, '{SELECT,INSERT,UPDATE,DELETE}')

-- @define quoted(name)
-- Puts the value of expression `name` in double quotes, even where quote_ident() would not. The result then matches the
-- spelling in the SQL that replay generates.
'"' || replace({{name}}, '"', '""') || '"'

-- @define table_access(table, columns)
-- The facts from which replay chooses the role for a table, as JSON (TypeScript type TableAccess). `table` is the
-- table's `pg_class` row.
(
  SELECT json_build_object(
    'name', {{quoted(s.nspname)}} || '.' || {{quoted({{table}}.relname)}},
    'owner', r.rolname,
    'ownerId', r.oid,
    'isOfSuperuser', r.rolsuper,
    'superusers', ARRAY(SELECT u.oid FROM pg_authid u WHERE u.rolsuper ORDER BY u.oid),
    'hasCode', multimaster.has_user_code({{table}}.oid, {{columns}}),
    'needsView', NOT {{may_access_all_rows(r.rolname, {{table}}.oid)}},
    'columns', {{columns}},
    'types', multimaster.type_names_of({{table}}.oid))
  FROM pg_authid r, pg_namespace s
  WHERE r.oid = {{table}}.relowner AND s.oid = {{table}}.relnamespace)

-- @define operator_name(oid)
-- The name of the operator with this OID, in the form `OPERATOR(schema.name)`.
(
  SELECT format('OPERATOR(%I.%s)', n.nspname, o.oprname)
  FROM pg_operator o JOIN pg_namespace n ON n.oid = o.oprnamespace WHERE o.oid = {{oid}})

-- @define operator_names(oids)
(
  SELECT json_agg({{operator_name(u.op)}} ORDER BY u.n) FROM unnest({{oids}}) WITH ORDINALITY u(op, n))

-- @define column_names(table, numbers)
(
  SELECT json_agg(a.attname ORDER BY u.n) FROM unnest({{numbers}}) WITH ORDINALITY u(attnum, n)
  JOIN pg_attribute a ON a.attrelid = {{table}} AND a.attnum = u.attnum)

-- @define indexed_columns
-- A query for the key columns of the valid, non-partial B-tree indexes of `relation`, with their operator classes.
SELECT u.attnum, u.n, u.opclass, i.indisreplident, i.indisprimary
FROM pg_index i
JOIN pg_class ic ON ic.oid = i.indexrelid
JOIN pg_am am ON am.oid = ic.relam AND am.amname = 'btree',
ROWS FROM (unnest(i.indkey::int2[]), unnest(i.indclass::oid[]))
  WITH ORDINALITY u(attnum, opclass, n)
WHERE i.indrelid = relation AND i.indisvalid AND i.indpred IS NULL AND u.opclass IS NOT NULL

-- @define base_type
-- A query for the base type of column `a`, after resolving all levels of domains.
WITH RECURSIVE below (type, modifier, domain) AS (
    SELECT a.atttypid, a.atttypmod, NULL::oid
    UNION ALL SELECT t.typbasetype, t.typtypmod, t.oid FROM below b JOIN pg_type t ON t.oid = b.type
    WHERE t.typtype = 'd'
  )
  SELECT format_type(b.type, b.modifier) FROM below b JOIN pg_type t ON t.oid = b.type
  WHERE t.typtype <> 'd'

-- @define from_deferrable_keys
FROM pg_constraint k JOIN pg_trigger t ON t.tgconstraint = k.oid AND t.tgrelid = k.conrelid
WHERE k.conrelid = relation AND k.contype IN ('p', 'u', 'x') AND k.condeferrable

-- @define before_insert_of_row
-- The bits of `pg_trigger.tgtype` for BEFORE INSERT ... FOR EACH ROW.
7

-- @define before_update_of_row
19

-- @define has_trigger(type)
EXISTS (
  SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgtype & {{type}} = {{type}}
    AND NOT {{sets_identity}})
