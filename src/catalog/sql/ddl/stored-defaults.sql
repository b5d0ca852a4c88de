-- ADD COLUMN with a stable default such as now() does not rewrite the table. PostgreSQL evaluates the default once, and
-- stores the result for the existing rows in pg_attribute.attmissingval, unless it is null. A replay can get another
-- result, which the origin's must replace.

-- @install

-- During replay, sets a column's attmissingval to the origin's value. Parsing the value can run domain constraints,
-- which must not run as a superuser. The table's owner therefore parses it, as the default of a scratch table's column.
CREATE OR REPLACE FUNCTION multimaster.set_stored_default(relation regclass, column_name name, value text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner name := pg_get_userbyid((multimaster.current_class(relation)).relowner);
  model_table text := format('multimaster.%I', 'default of ' || relation::oid);
  model pg_attribute;
BEGIN
  {{begin_rolled_back}}
    EXECUTE format('CREATE UNLOGGED TABLE %s (); ALTER TABLE %1$s OWNER TO %I', model_table, owner);
    PERFORM multimaster.run_as(owner, session_role => owner, statements => ARRAY[
      format('ALTER TABLE %s ADD value %s DEFAULT %L', model_table, format_type(a.atttypid, a.atttypmod), value)])
    FROM pg_attribute a WHERE a.attrelid = relation AND a.attname = column_name;
    model := (SELECT a FROM pg_attribute a WHERE a.attrelid = model_table::regclass AND a.attnum = 1);
    {{end_rolled_back}}
  -- Copy the value only if its type matches. Parsing it may have run code of the table owner, and that code could have
  -- altered the scratch table.
  UPDATE pg_attribute a SET attmissingval = model.attmissingval, atthasmissing = true
  WHERE a.attrelid = relation AND a.attname = column_name
    AND model.atthasmissing AND model.atttypid = a.atttypid;
END
$function$;

-- Sends the origin's attmissingval of new columns, where it may differ between nodes.
CREATE OR REPLACE FUNCTION multimaster.check_stored_defaults(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{exact_text_settings}} AS $function$
DECLARE
  leaf regclass;
BEGIN
  FOR leaf IN
    WITH RECURSIVE family (oid) AS (
      SELECT relation::oid
      UNION SELECT unnest(ARRAY(SELECT i.inhrelid FROM pg_inherits i WHERE i.inhparent = f.oid)) FROM family f
    ) SELECT f.oid FROM family f, LATERAL (SELECT * FROM pg_class x WHERE x.oid = f.oid OFFSET 0) c
    WHERE c.relkind = 'r' AND c.relnamespace <> pg_my_temp_schema()
  LOOP
    PERFORM multimaster.run_on_others(format('DO %L', CASE WHEN a.atthasmissing
      THEN format($replace${{replace_stored_default}}$replace$, leaf, a.attname,
        CASE WHEN multimaster.is_user_type(a.atttypid) IS FALSE THEN s.plain
          ELSE multimaster.call_statement('set_stored_default',
            ARRAY[leaf::text, a.attname::text, array_to_string(a.attmissingval, '')]) END,
        multimaster.role_to_read(leaf))
      ELSE format($require${{require_null_default}}$require$, leaf, a.attname) END))
    FROM multimaster.unpredictable_columns(leaf, true) a, format(
      'UPDATE pg_catalog.pg_attribute SET atthasmissing = true, '
        'attmissingval = pg_catalog.array_in(%L, %L::pg_catalog.regtype, %s) '
        'WHERE attrelid = %L::pg_catalog.regclass AND attname = %L',
      a.attmissingval, format_type(a.atttypid, -1), a.atttypmod, leaf, a.attname
    ) s (plain) WHERE multimaster.has_rows(leaf);
    -- The text of attmissingval may be inexact, and no function accepts its pseudo-type.
    PERFORM multimaster.send_rows(leaf) FROM multimaster.unpredictable_columns(leaf, true) a
    WHERE CASE WHEN a.atthasmissing AND {{is_lossy(a.atttypid)}} THEN multimaster.has_rows(leaf) END LIMIT 1;
  END LOOP;
END
$function$;

-- @define may_be_added(column)
-- Whether the statement's text appears to add this column, which the catalogs do not show.
EXISTS (
  SELECT FROM regexp_matches({{running_text}},
    '\madd\M(?:\s+column\M)?(?:\s+if\s+not\s+exists\M)?\s*(?:([[:alpha:]_][[:alnum:]_$]*)|"((?:[^"]|"")+)")', 'gi') m
  WHERE coalesce(lower(m[1]), replace(m[2], '""', '"'))::name = {{column}}.attname)

-- @define named_column
-- The column `a`, in a format() string whose first arguments are the names of the table and the column.
pg_attribute a WHERE a.attrelid = %1$L::regclass AND a.attname = %2$L

-- @define replace_stored_default
-- A PL/pgSQL block for the other nodes, as a format() string. The third argument is the statement that stores the
-- origin's value. The indexes that the replay has built from its own value are then built again, by the role in the
-- fourth argument if that is not null.
DECLARE
  own text := (SELECT a.attmissingval::text FROM {{named_column}});
  index regclass;
BEGIN
  EXECUTE %3$L;
  FOREACH index IN ARRAY ARRAY(
    SELECT i.indexrelid FROM pg_index i, {{named_column}}
      AND i.indrelid = a.attrelid AND i.indisvalid AND a.attmissingval::text IS DISTINCT FROM own
      AND (a.attnum = ANY (i.indkey) OR concat(i.indexprs, i.indpred) ~ concat(':varattno (0|', a.attnum, ') ')))
  LOOP
    IF %4$L::name IS NULL THEN
      EXECUTE 'REINDEX INDEX ' || index;
    ELSE
      PERFORM multimaster.execute_quietly_as(%4$L, 'REINDEX INDEX ' || index, %4$L);
    END IF;
  END LOOP;
END

-- @define require_null_default
-- The same for a column without a stored value. It does not remove the replay's value, because the column might be an
-- old one, whose value only the origin has since copied into the rows.
BEGIN
  IF a.atthasmissing FROM {{named_column}} THEN
    RAISE feature_not_supported USING
      MESSAGE = format('the default of new column "%%s" is null on one node only', %2$L),
      HINT = 'Add the column without a default, and then set the default.';
  END IF;
END
