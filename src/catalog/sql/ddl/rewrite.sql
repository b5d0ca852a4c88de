-- Keeps rows equal on all nodes when ALTER TABLE changes them. Such changes are not decoded: each node computes them
-- when it replays the statement. If the results could differ, the origin sends its values afterwards (rows.sql and
-- stored-defaults.sql).

-- @install

-- Returns the highest volatility ('v', 's' or 'i') among the functions that an expression tree calls. A cast through
-- text counts as a call of the target type's input function: 'now'::text::date, for example, changes from day to day.
-- Casts to enums do not count, because their input function reads only catalogs that are equal on all nodes.
CREATE OR REPLACE FUNCTION multimaster.expression_volatility(expression text) RETURNS "char"
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  WITH called AS (
    SELECT CASE WHEN m[1] = 'opno' THEN (SELECT oprcode::oid FROM pg_operator WHERE oid = m[2]::oid LIMIT 1)
      ELSE m[2]::oid END AS oid
    FROM regexp_matches(expression, ':(funcid|opfuncid|aggfnoid|winfnoid|opno) (\d+)', 'g') m
    UNION ALL
    SELECT t.typinput::oid FROM regexp_matches(expression, ':resulttype (\d+) :resultcollid', 'g') m
    JOIN pg_type t ON t.oid = m[1]::oid AND t.typtype <> 'e'
  )
  SELECT CASE
    WHEN expression ~ '\{NEXTVALUEEXPR' OR bool_or(p.provolatile = 'v') THEN 'v'
    -- The listed types are regclass and the other OID alias types, whose values differ between nodes.
    WHEN expression ~ '\{SQLVALUEFUNCTION|:consttype (24|220[2-6]|3734|3769|4089|4096|4191|6490) '
      OR bool_or(p.provolatile = 's' OR {{is_user_function}}) THEN 's'
    ELSE 'i'
  END::"char"
  FROM called LEFT JOIN pg_proc p USING (oid)
$function$;

-- Whether SQL text has a string literal with a word such as 'now' or 'today', whose value as a date or time depends on
-- when it is parsed.
CREATE OR REPLACE FUNCTION multimaster.names_moment(query text) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (query ~* '[''$]([^''$]*[^[:alpha:]''$])?(now|today|tomorrow|yesterday)([^[:alpha:]''$][^''$]*)?[''$]');
END
$function$;

-- Whether an expression tree has a date or time constant, also inside an array, range or row. This function is slow, so
-- call it inside CASE; otherwise the planner may evaluate it before cheaper conditions.
CREATE OR REPLACE FUNCTION multimaster.has_moment(expression text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  WITH RECURSIVE part (oid) AS (
    SELECT m[1]::oid FROM regexp_matches(expression, ':consttype (\d+)', 'g') m
    UNION
    SELECT inner_type.oid FROM part JOIN pg_type t USING (oid), LATERAL (
      SELECT t.typbasetype AS oid
      UNION ALL SELECT t.typelem
      UNION ALL SELECT r.rngsubtype FROM pg_range r WHERE t.oid IN (r.rngtypid, r.rngmultitypid)
      UNION ALL SELECT a.atttypid FROM pg_attribute a
      WHERE a.attrelid = t.typrelid AND a.attnum > 0 AND NOT a.attisdropped
    ) inner_type
  )
  SELECT EXISTS (SELECT FROM part JOIN pg_type t USING (oid) WHERE t.typcategory = 'D')
$function$;

-- Whether the table may have rows. A result of false is certain, but an empty table can yield true.
CREATE OR REPLACE FUNCTION multimaster.has_rows(relation regclass) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off AS $function$
DECLARE
  found_any boolean;
BEGIN
  -- ALTER TABLE also changes the rows that are newer than the snapshot.
  IF {{keeps_snapshot}} THEN RETURN pg_relation_size(relation) > 0; END IF;
  -- Query the table in a subtransaction that is rolled back, to release the query's locks.
  {{begin_rolled_back}}
    IF multimaster.role_to_read(relation) IS NULL THEN
      EXECUTE format('SELECT EXISTS (SELECT FROM ONLY %s)', relation) INTO found_any;
    END IF;
    {{end_rolled_back}}
  RETURN coalesce(found_any, pg_relation_size(relation) > 0);
EXCEPTION WHEN data_corrupted THEN
  -- During a rewrite, the new indexes are empty files, which the planner fails to read. Use the table's size instead.
  RETURN pg_relation_size(relation) > 0;
END
$function$;

-- Whether a change of a column's type may convert stored text to a date or time. A stored 'now' would then become a
-- different value on each node.
CREATE OR REPLACE FUNCTION multimaster.may_read_moments(query text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT CASE WHEN query ~* '\musing\M'
    OR EXISTS (SELECT FROM pg_cast c WHERE c.castmethod = 'i' AND c.oid >= 16384) THEN
    multimaster.has_moment((
      SELECT string_agg(':consttype ' || t.oid, ' ')
      FROM regexp_matches(regexp_replace(query, '\mtime\s+zone\M', '', 'gi'),
        '([[:alpha:]_][[:alnum:]_$]*)|"((?:[^"]|"")+)"', 'g') m
      -- Ignore the row types of tables. Otherwise the name of the altered table would count as a date or time type
      -- whenever the table has such a column.
      JOIN pg_type t ON t.typname = coalesce(lower(m[1]), replace(m[2], '""', '"'))::name
        AND NOT EXISTS (SELECT FROM pg_class c WHERE c.oid = t.typrelid AND c.relkind <> 'c')
    )) ELSE false END
$function$;

-- Whether a statement computes the same values on every node; false in case of doubt. The test uses the statement's
-- text, because event triggers cannot see the parsed USING clause of ALTER COLUMN TYPE. Anything that looks like a call
-- is checked against all functions of that name.
CREATE OR REPLACE FUNCTION multimaster.text_is_predictable(query text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT query
    !~* '\m(current_(timestamp|date|time|user|role|catalog|schema)|localtime|localtimestamp|session_user|user)\M'
    AND query !~* '\m(ctid|[xc]min|[xc]max|tableoid|regclass|regtype|(?<=\n)SQL function)\M'
    AND NOT multimaster.names_moment(query)
    AND NOT EXISTS (
      SELECT FROM regexp_matches(query, '(?:([[:alpha:]_][[:alnum:]_$]*)|"((?:[^"]|"")+)")\s*\(', 'g') m
      JOIN pg_proc p ON p.proname = coalesce(lower(m[1]), replace(m[2], '""', '"'))
      WHERE p.provolatile = 'v' OR {{is_user_function}} OR p.provolatile = 's' AND (
        p.pronamespace <> 'pg_catalog'::regnamespace
        OR p.proname IN ('now', 'transaction_timestamp', 'statement_timestamp', 'current_setting', 'pg_backend_pid',
          'age', 'txid_current', 'txid_current_if_assigned', 'pg_current_xact_id', 'pg_current_xact_id_if_assigned',
          'pg_current_snapshot')
        OR p.proname LIKE ANY (
          ARRAY['inet\_%', 'pg\_%', 'to\_reg%', 'query\_to\_%', 'table\_to\_%', 'schema\_to\_%', 'database\_to\_%'])
      )
    )
    AND NOT EXISTS (
      SELECT FROM pg_operator o JOIN pg_proc p ON p.oid = o.oprcode
      WHERE p.provolatile <> 'i' AND o.oid >= 16384 AND strpos(query, o.oprname) > 0
    )
    AND NOT EXISTS (
      SELECT FROM pg_cast c JOIN pg_proc p ON p.oid = c.castfunc WHERE p.provolatile <> 'i' AND c.oid >= 16384
    )
$function$;

-- Among the columns that this transaction has added or changed, returns those whose default may evaluate differently on
-- each node. A domain's default counts too, and so does the literal 'now', which each node turns into a different
-- constant. With `only_stored`, returns only columns whose value for existing rows a node may store in attmissingval.
CREATE OR REPLACE FUNCTION multimaster.unpredictable_columns(relation regclass, only_stored boolean)
RETURNS SETOF pg_attribute
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  RETURN QUERY
  SELECT a.* FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
  LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum,
    -- The statement may have dropped the default again, leaving only its value in attmissingval. Represent that value
    -- as a constant of the column type, which has_moment() can find.
    LATERAL (SELECT concat(coalesce(d.adbin, t.typdefaultbin)::text,
      CASE WHEN a.atthasmissing AND d.adbin IS NULL THEN format(' :consttype %s', a.atttypid) END) AS expression) e
  WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped
    AND {{is_own_row(a)}}
    AND (a.atthasmissing OR NOT only_stored OR {{may_be_added(a)}})
    AND (a.attidentity <> '' OR CASE WHEN e.expression = '' THEN false
        WHEN multimaster.expression_volatility(e.expression) <> 'i' THEN true
        WHEN multimaster.names_moment({{running_text}}) THEN multimaster.has_moment(e.expression) END
      -- If one statement has both ADD COLUMN and SET DEFAULT, the new default may have replaced the default that filled
      -- the existing rows. So check the text of the statement too.
      OR CASE WHEN {{running_text}} ~* '\madd\M.*\mset\s+default\M'
        THEN NOT multimaster.text_is_predictable({{running_text}}) END);
END
$function$;

-- Sends the origin's version of each new column default that may contain 'now' or 'today'. These literals become
-- constants when the default is defined, so each node would otherwise store a different time.
CREATE OR REPLACE FUNCTION multimaster.send_moments(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{exact_text_settings}}
{{plan_once}} AS $function$
BEGIN
  IF NOT multimaster.names_moment({{running_text}}) THEN RETURN; END IF;
  PERFORM multimaster.run_on_others_as(multimaster.owner_of(relation),
    format('ALTER TABLE %s ALTER %I SET DEFAULT %s', relation, a.attname, pg_get_expr(d.adbin, d.adrelid)))
  FROM pg_attrdef d JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
  WHERE d.adrelid = relation AND a.attgenerated = ''
    AND CASE WHEN {{is_own_row(d)}} THEN multimaster.has_moment(d.adbin::text) END;
END
$function$;

-- Sends a domain's default, as the origin stored it, to the other nodes if it may contain 'now' or 'today'. These
-- literals become constants when the default is defined. Each node would otherwise store a different time, and fill new
-- columns of the domain with it.
CREATE OR REPLACE FUNCTION multimaster.check_domain_default(domain regtype) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{exact_text_settings}} AS $function$
  SELECT multimaster.run_on_others_as(pg_get_userbyid(t.typowner),
    format('ALTER DOMAIN %s SET DEFAULT %s', domain, pg_get_expr(t.typdefaultbin, 0)))
  FROM pg_type t WHERE t.oid = domain
    AND CASE WHEN multimaster.names_moment({{running_text}}) THEN multimaster.has_moment(t.typdefaultbin::text) END
$function$;

-- Records a table whose rewrite may produce different rows on each node. on_rows() in rows.sql then sends its rows.
CREATE OR REPLACE FUNCTION multimaster.on_table_rewrite() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relation regclass := pg_event_trigger_table_rewrite_oid();
  reason integer := pg_event_trigger_table_rewrite_reason();
  persistence "char";
BEGIN
  SELECT c.relpersistence INTO persistence FROM pg_class c
  WHERE c.oid = relation AND c.relnamespace <> pg_my_temp_schema();
  IF NOT FOUND OR NOT multimaster.is_active() OR NOT multimaster.has_rows(relation) THEN RETURN; END IF;
  -- The bits of `reason` are 1 for a change of persistence, 2 for a new default and 4 for a change of type. When an
  -- unlogged table becomes logged, its rows must be sent, because they have not been replicated so far.
  IF reason & 1 <> 0 AND persistence = 'u'
    -- A rewrite for a change of type also copies the stored defaults (attmissingval) of new columns into the rows.
    OR reason & 6 <> 0 AND EXISTS (SELECT FROM multimaster.unpredictable_columns(relation, reason & 2 = 0))
    OR reason & 4 <> 0 AND multimaster.ask_latest(format(
      'SELECT NOT multimaster.text_is_predictable(%L) OR multimaster.may_read_moments(%1$L)', {{running_text}}
    ))::boolean
  THEN
    PERFORM multimaster.set_sealed('rewritten', statement_timestamp_here(),
      ltrim(concat(multimaster.get_sealed('rewritten', statement_timestamp_here()), ' ', relation::oid)));
    -- Save the count of written rows before the statement's first rewrite. If the count grows, a function has written
    -- during the rewrite. on_second_run() then refuses the statement, because the other nodes would keep the writes of
    -- their own replay too.
    PERFORM set_config('multimaster.rows_before',
      coalesce(nullif(current_setting('multimaster.rows_before', true), ''), {{rows_written_so_far}}), true);
  END IF;
END
$function$;

-- @define is_user_function
-- Whether function `p` is user-defined and not written in C. Such a function may be falsely declared IMMUTABLE.
p.oid >= 16384 AND p.probin IS NULL

-- @define exact_text_settings
-- SET clauses that make a function output values in a form that replay reads back exactly, whatever the client has set.
SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 3 SET lc_monetary = 'C'
