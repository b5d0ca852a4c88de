-- Replicates new tables whose original statement cannot be replayed. The statement may refer to parameters, a prepared
-- statement or a function's variables, or it may have fired no event trigger, like EXPLAIN ANALYZE CREATE TABLE AS in a
-- function. The other nodes receive a CREATE TABLE that is built from the catalogs, followed by the rows (rows.sql).

-- @install

-- The sequences of a table's serial and identity columns.
CREATE OR REPLACE FUNCTION multimaster.column_sequences(relation regclass)
RETURNS TABLE (sequence regclass, attname name, is_identity boolean, type regtype, options text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT s.seqrelid::regclass, a.attname, d.deptype = 'i', s.seqtypid::regtype,
    format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %sCYCLE',
      s.seqincrement, s.seqmin, s.seqmax, s.seqstart, s.seqcache, CASE WHEN NOT s.seqcycle THEN 'NO ' END)
  FROM pg_depend d JOIN pg_sequence s ON s.seqrelid = d.objid
    JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
  WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = relation AND d.classid = 'pg_class'::regclass
$function$;

-- Returns the column and constraint list for CREATE TABLE. A table that a query created has only columns, but a table
-- created with LIKE from a temporary table may have constraints too.
CREATE OR REPLACE FUNCTION multimaster.describe_columns(relation regclass) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT concat_ws(', ', (
    SELECT string_agg(format('%I %s%s%s%s%s%s', a.attname, format_type(a.atttypid, a.atttypmod),
      multimaster.describe_options(a.attfdwoptions),
      (SELECT format(' COLLATE %I.%I', s.nspname, k.collname)
        FROM pg_collation k JOIN pg_namespace s ON s.oid = k.collnamespace
       WHERE k.oid = a.attcollation AND k.oid <> t.typcollation),
      (SELECT format(CASE a.attgenerated WHEN '' THEN ' DEFAULT %s' WHEN 's' THEN ' GENERATED ALWAYS AS (%s) STORED'
        ELSE ' GENERATED ALWAYS AS (%s)' END,
        pg_get_expr(f.adbin, f.adrelid)) FROM pg_attrdef f WHERE f.adrelid = c.oid AND f.adnum = a.attnum),
      (SELECT format(' GENERATED %s AS IDENTITY (SEQUENCE NAME %s %s)',
        CASE a.attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, q.sequence, q.options)
       FROM multimaster.column_sequences(relation) q WHERE a.attidentity <> '' AND q.attname = a.attname),
      CASE WHEN a.attnotnull AND NOT EXISTS (
        SELECT FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype = 'n' AND a.attnum = ANY (k.conkey))
        THEN ' NOT NULL' END), ', ' ORDER BY a.attnum)
    FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
    WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attislocal
  ), (
    SELECT string_agg(format('CONSTRAINT %I %s', k.conname, pg_get_constraintdef(k.oid)), ', ' ORDER BY k.oid)
    FROM pg_constraint k WHERE k.conrelid = c.oid AND k.conislocal
  ))
  FROM pg_class c WHERE c.oid = relation
$function$;

CREATE OR REPLACE FUNCTION multimaster.describe_table(relation regclass) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT concat(format('CREATE TABLE %I.%I (%s)', n.nspname, c.relname, multimaster.describe_columns(relation)), (
    SELECT ' INHERITS (' || string_agg(i.inhparent::regclass::text, ', ' ORDER BY i.inhseqno) || ')'
    FROM pg_inherits i WHERE i.inhrelid = c.oid
  ), ' PARTITION BY ' || pg_get_partkeydef(c.oid), ' USING ' || quote_ident(m.amname), ' WITH (' || (
    SELECT string_agg(format('%s=%L', split_part(o, '=', 1), substr(o, strpos(o, '=') + 1)), ', ') FROM (
      SELECT unnest(c.reloptions)
      UNION ALL SELECT 'toast.' || unnest(x.reloptions) FROM pg_class x WHERE x.oid = c.reltoastrelid
    ) options (o)
  ) || ')', (SELECT format(' TABLESPACE %I', s.spcname) FROM pg_tablespace s WHERE s.oid = c.reltablespace))
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_am m ON m.oid = c.relam
  WHERE c.oid = relation
$function$;

-- Returns the statements that recreate a new table with its sequences, indexes, statistics objects and comments. They
-- must run in the order of `step`.
CREATE OR REPLACE FUNCTION multimaster.describe_with_parts(relation regclass)
RETURNS TABLE (step integer, statement text) LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  WITH serial AS (SELECT * FROM multimaster.column_sequences(relation) q WHERE NOT q.is_identity),
  indexes AS (
    SELECT c.tableoid, c.* FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid WHERE i.indrelid = relation)
  SELECT 1, format('CREATE SEQUENCE %s AS %s %s', q.sequence, q.type, q.options) FROM serial q
  UNION ALL SELECT 2, multimaster.describe_table(relation)
  UNION ALL SELECT 3, format('ALTER SEQUENCE %s OWNED BY %s.%I', q.sequence, relation, q.attname) FROM serial q
  -- In some releases, LIKE gives an identity column a bigint sequence regardless of the type of the column.
  UNION ALL SELECT 3, format('ALTER SEQUENCE %s AS %s MINVALUE %s MAXVALUE %s', q.sequence, q.type, s.seqmin, s.seqmax)
  FROM multimaster.column_sequences(relation) q JOIN pg_sequence s ON s.seqrelid = q.sequence
    JOIN pg_attribute a ON a.attrelid = relation AND a.attname = q.attname WHERE a.atttypid <> q.type
  UNION ALL SELECT 3, format('ALTER TABLE %s ALTER %I SET %s', relation, a.attname, clause)
  FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid, unnest(ARRAY[
    'STORAGE ' || CASE a.attstorage WHEN t.typstorage THEN NULL
      WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' ELSE 'EXTENDED' END,
    'COMPRESSION ' || CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END]) clause
  WHERE a.attrelid = relation AND a.attnum > 0 AND clause IS NOT NULL
  UNION ALL SELECT 4, pg_get_indexdef(i.oid) FROM indexes i WHERE NOT EXISTS (
    SELECT FROM pg_constraint k WHERE k.conrelid = relation AND k.conindid = i.oid AND k.contype <> 'f')
  UNION ALL SELECT 4, pg_get_statisticsobjdef(s.oid) FROM pg_statistic_ext s WHERE s.stxrelid = relation
  -- pg_get_constraintdef() omits the storage parameters of the index of a primary key or unique constraint.
  UNION ALL SELECT 5, format('ALTER INDEX %s SET (%s)', i.oid::regclass, (
    SELECT string_agg(format('%I = %L', o.option_name, o.option_value), ', ') FROM pg_options_to_table(i.reloptions) o))
  FROM indexes i JOIN pg_constraint k ON k.conrelid = relation AND k.conindid = i.oid AND k.contype IN ('p', 'u')
  WHERE i.reloptions IS NOT NULL
  UNION ALL SELECT 5, format('ALTER INDEX %s SET TABLESPACE %I', i.oid::regclass, s.spcname)
  FROM indexes i JOIN pg_tablespace s ON s.oid = i.reltablespace
  UNION ALL SELECT 5, format('COMMENT ON %s %s IS %L', o.kind,
    (pg_identify_object(d.classoid, d.objoid, d.objsubid)).identity, d.description)
  FROM (
    SELECT 'COLUMN', 'pg_class'::regclass::oid, relation::oid
    UNION ALL SELECT 'INDEX', i.tableoid, i.oid FROM indexes i
    UNION ALL SELECT 'CONSTRAINT', k.tableoid, k.oid FROM pg_constraint k WHERE k.conrelid = relation
    UNION ALL SELECT 'STATISTICS', s.tableoid, s.oid FROM pg_statistic_ext s WHERE s.stxrelid = relation
  ) o (kind, catalog, object) JOIN pg_description d ON d.classoid = o.catalog AND d.objoid = o.object
$function$;

-- Returns the tables that this transaction created without firing an event trigger. They are recognized by their lack
-- of a usable replica identity, which the event triggers would have set.
CREATE OR REPLACE FUNCTION multimaster.unsettled_tables() RETURNS SETOF pg_class
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  -- Every new table has a row type, and is locked until the transaction ends.
  IF pg_stat_get_xact_tuples_inserted('pg_type'::regclass) = 0 AND current_setting('track_counts') = 'on' THEN
    RETURN;
  END IF;
  RETURN QUERY SELECT c.* FROM pg_class c
  WHERE c.relkind = 'r' AND c.relreplident = 'd' AND c.relpersistence <> 't'
    AND c.relnamespace NOT IN ('multimaster'::regnamespace, pg_my_temp_schema())
    AND c.oid = ANY ({{relations_locked_here}})
    AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary OFFSET 0)
    -- Only the creation of a table writes this system column's row. An old snapshot can hide an existing table's key.
    AND EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum = -1 AND {{is_own_row(a)}} OFFSET 0)
    AND {{is_own_row(c)}};
END
$function$;

-- Sets up the replica identity and the guard of new tables. The session calls this after a top-level EXPLAIN ANALYZE
-- CREATE TABLE AS, which fires no event trigger on the origin.
CREATE OR REPLACE FUNCTION multimaster.settle_new_tables() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  {{require_proxy(settle_new_tables)}}
  PERFORM multimaster.fix_identity(c.oid), multimaster.fix_guard(c.oid) FROM multimaster.unsettled_tables() c;
END
$function$;

-- Before a commit, sends the definition and rows of each table whose creation was not captured for the other nodes, as
-- happens with EXPLAIN ANALYZE CREATE TABLE AS inside a function.
CREATE OR REPLACE FUNCTION multimaster.tell_new_tables() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  made record;
BEGIN
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  FOR made IN
    SELECT c.oid::regclass AS relation, c.relpersistence, pg_get_userbyid(c.relowner) AS owner
    FROM multimaster.unsettled_tables() c
  LOOP
    PERFORM multimaster.write_statement(jsonb_build_object('tag', 'CREATE TABLE AS', 'number', 0,
      'role', made.owner, 'sessionRole', session_user,
      'settings', '{}'::jsonb, 'stack', format('SQL statement "%s"', multimaster.describe_table(made.relation))));
    PERFORM multimaster.fix_identity(made.relation), multimaster.fix_guard(made.relation);
    IF made.relpersistence = 'u' THEN PERFORM multimaster.make_logged(made.relation, 'r'); END IF;
    PERFORM multimaster.send_rows(made.relation);
  END LOOP;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.settle_new_tables() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.tell_new_tables() TO PUBLIC;
