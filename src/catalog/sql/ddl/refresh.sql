-- Implements REFRESH MATERIALIZED VIEW CONCURRENTLY. PostgreSQL's implementation uses a temporary table, so its
-- transaction cannot be prepared. This version deletes and inserts only the rows that differ, and does not block
-- readers on any node. The other nodes receive ordinary row changes (replication/apply/schema/filled-views.ts).

-- @install

-- Whether the view has a unique index that permits a concurrent refresh. A predicate that refers to no column is
-- accepted, because PostgreSQL reduces it to a constant.
CREATE OR REPLACE FUNCTION multimaster.tells_rows_apart(view regclass) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM pg_index i
    WHERE i.indrelid = view AND i.indisunique AND i.indimmediate AND i.indisvalid AND i.indexprs IS NULL
      AND coalesce(i.indpred::text, '') !~ '[{]VAR '
  )
$function$;

-- Whether a security-restricted operation is in progress. The test runs DEALLOCATE on a name that does not exist.
-- Inside such an operation, that fails with a privilege error instead of the usual "does not exist".
CREATE OR REPLACE FUNCTION multimaster.is_restricted() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  EXECUTE format('DEALLOCATE %I', gen_random_uuid());
  RETURN false;
EXCEPTION
  WHEN invalid_sql_statement_name THEN RETURN false;
  WHEN insufficient_privilege THEN RETURN true;
END
$function$;

-- Makes the rows of the view equal to those of table `fresh`. Rows are compared as text, which must be exact.
-- They are written as `t.*`, because a bare `t` would denote a column of that name.
CREATE OR REPLACE FUNCTION multimaster.refresh_rows(view regclass, fresh text, owner name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET intervalstyle = postgres
SET extra_float_digits = 1 AS $function$
DECLARE
  twice text;
  image text := CASE WHEN {{has_lossy_column(view)}} THEN 'multimaster.exact_text(t.*)' ELSE '(t.*)::text' END;
BEGIN
  twice := multimaster.ask_as(owner,
    format('SELECT (t.*)::text FROM %s t WHERE t.* IS NOT NULL GROUP BY 1 HAVING count(*) > 1 LIMIT 1', fresh));
  IF twice IS NOT NULL THEN
    RAISE EXCEPTION 'new data for materialized view "%" contains duplicate rows without any null columns',
      (multimaster.current_class(view)).relname
      USING ERRCODE = 'cardinality_violation', DETAIL = format('Row: %s', twice);
  END IF;
  -- Rows with nulls can be identical despite the unique index, so identical rows are numbered and matched by number.
  PERFORM multimaster.run_as(owner, ARRAY[format($query$
    DELETE FROM ONLY %1$s WHERE ctid IN (
      SELECT place FROM (SELECT ctid AS place, {{numbered_image}} FROM ONLY %1$s t) o
      WHERE NOT EXISTS (
        SELECT FROM (SELECT {{numbered_image}} FROM %2$s t) n WHERE n.image = o.image AND n.number = o.number));
    INSERT INTO %1$s SELECT (n.found).* FROM (SELECT (t.*)::%2$s AS found, {{numbered_image}} FROM %2$s t) n
    WHERE NOT EXISTS (
      SELECT FROM (SELECT {{numbered_image}} FROM ONLY %1$s t) o WHERE o.image = n.image AND o.number = n.number)
  $query$, view, fresh, image)]);
END
$function$;

-- Refreshes the view. Its query runs with the caller's settings, and `path` is the caller's search_path.
CREATE OR REPLACE FUNCTION multimaster.refresh_concurrently(view regclass, path text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' AS $function$
DECLARE
  found_view pg_class;
  owner name;
  called text;
  fresh text := format('multimaster.%I', 'refreshed ' || view::oid);
  query text := format('multimaster.%I', 'query of ' || view::oid);
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
BEGIN
  -- Allow calls only from the top level (sql/schema/ddl.ts) or from a top-level DO block. The ownership check below
  -- tests the session's role, but another function or a security-restricted operation may be running as a different
  -- role.
  GET DIAGNOSTICS called = PG_CONTEXT;
  called := regexp_replace(called, chr(10) || 'PL/pgSQL function inline_code_block ', '');
  IF called ~ (chr(10) || '[^ ]+ function ') OR multimaster.is_restricted() THEN
    RAISE EXCEPTION 'permission denied for function refresh_concurrently' USING ERRCODE = 'insufficient_privilege';
  END IF;
  found_view := multimaster.current_class(view);
  IF found_view.relkind <> 'm' THEN
    RAISE EXCEPTION '"%" is not a materialized view', found_view.relname USING ERRCODE = 'feature_not_supported';
  ELSIF NOT pg_has_role(caller, found_view.relowner, 'USAGE') THEN
    RAISE EXCEPTION 'must be owner of materialized view %', found_view.relname USING ERRCODE = 'insufficient_privilege';
  ELSIF NOT found_view.relispopulated THEN
    RAISE EXCEPTION 'CONCURRENTLY cannot be used when the materialized view is not populated'
      USING ERRCODE = 'feature_not_supported';
  ELSIF NOT multimaster.tells_rows_apart(view) THEN
    RAISE EXCEPTION 'cannot refresh materialized view "%" concurrently', view
      USING ERRCODE = 'object_not_in_prerequisite_state',
      HINT = 'Create a unique index with no WHERE clause on one or more columns of the materialized view.';
  END IF;
  -- Turn the view into a table within this transaction, so that its owner can change the rows. The lock allows only one
  -- refresh at a time.
  owner := pg_get_userbyid(found_view.relowner);
  PERFORM multimaster.explain_locks('{pg_class}');
  UPDATE pg_class SET relkind = 'r', relhasrules = false, relreplident = 'f', relacl = NULL WHERE oid = view;
  PERFORM multimaster.execute_quietly(format('LOCK TABLE ONLY %s IN EXCLUSIVE MODE', view));
  -- Create a scratch table for the new rows, and a plain view with the materialized view's query. The query is copied
  -- as a stored tree, not as text. Parsing the text could check constants against domain constraints, which are user
  -- code.
  PERFORM multimaster.execute_quietly(format(
    'CREATE UNLOGGED TABLE %s AS TABLE %s WITH NO DATA; CREATE VIEW %s WITH (security_invoker) AS TABLE %1$s', fresh,
    view, query));
  UPDATE pg_rewrite SET ev_action = (SELECT r.ev_action FROM pg_rewrite r WHERE r.ev_class = view AND r.ev_type = '1')
  WHERE ev_class = query::regclass;
  PERFORM multimaster.explain_locks('{pg_rewrite}');
  -- The GRANT also invalidates the cache entry of the plain view, so that this session reads the updated rule.
  PERFORM multimaster.grant_only('SELECT', query::regclass, owner),
    multimaster.grant_only('SELECT, INSERT', fresh::regclass, owner);
  PERFORM multimaster.run_as(owner, ARRAY[format('INSERT INTO %s TABLE %s', fresh, query)],
    path => CASE WHEN current_setting('server_version_num')::int < 170000 THEN path ELSE 'pg_catalog, pg_temp' END);
  IF NOT multimaster.tells_rows_apart(view) THEN
    RAISE EXCEPTION 'could not find suitable unique index on materialized view%',
      CASE WHEN current_setting('server_version_num')::int >= 180000
        THEN format(' "%s"', found_view.relname) ELSE '' END
      USING ERRCODE = 'feature_not_supported';
  END IF;
  PERFORM multimaster.set_view_corrections(view, true), multimaster.refresh_rows(view, fresh, owner),
    multimaster.set_view_corrections(view, false);
  PERFORM multimaster.execute_quietly(format('DROP VIEW %s; DROP TABLE %s', query, fresh));
  UPDATE pg_class SET relkind = 'm', relhasrules = true, relreplident = found_view.relreplident,
    relacl = found_view.relacl WHERE oid = view;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.refresh_concurrently(regclass, text) TO PUBLIC;

-- @define numbered_image
-- The text of a row, and its number among the identical rows, in a format() string.
%3$s AS image, row_number() OVER (PARTITION BY %3$s) AS number
