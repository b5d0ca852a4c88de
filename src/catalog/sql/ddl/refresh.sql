-- REFRESH MATERIALIZED VIEW CONCURRENTLY. PostgreSQL's own uses a temporary table, so its transaction can't be
-- prepared. Here the rows that have changed are changed, and nothing else, which readers don't wait for on any node: on
-- the others they arrive as rows (apply/filled-views.ts).

-- @install

-- PostgreSQL folds a predicate without columns away.
CREATE OR REPLACE FUNCTION multimaster.tells_rows_apart(view regclass) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM pg_index i
    WHERE i.indrelid = view AND i.indisunique AND i.indimmediate AND i.indisvalid AND i.indexprs IS NULL
      AND coalesce(i.indpred::text, '') !~ '[{]VAR '
  )
$function$;

-- True in a security-restricted operation, which refuses DEALLOCATE before it looks for the statement.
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

DROP FUNCTION IF EXISTS multimaster.refresh_quietly(text, text);

-- Functions of the view may need the search_path of who refreshes it.
CREATE OR REPLACE FUNCTION multimaster.refresh_concurrently(view regclass, path text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET intervalstyle = postgres
SET extra_float_digits = 1
SET lc_messages = 'C' AS $function$
DECLARE
  found_view pg_class;
  owner name;
  called text;
  twice text;
  fresh text := format('multimaster.%I', 'refreshed ' || view::oid);
  query text := format('multimaster.%I', 'query of ' || view::oid);
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
BEGIN
  -- The session calls this at the top level (sql/ddl.ts). A DO block there has the same role.
  -- In another function or in a security-restricted operation, the session's role need not be the caller.
  GET DIAGNOSTICS called = PG_CONTEXT;
  called := regexp_replace(called, chr(10) || 'PL/pgSQL function inline_code_block ', '');
  IF called ~ (chr(10) || '[^ ]+ function ') OR multimaster.is_restricted() THEN
    RAISE EXCEPTION 'permission denied for function refresh_concurrently' USING ERRCODE = 'insufficient_privilege';
  END IF;
  SELECT * INTO found_view FROM pg_class WHERE oid = view;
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
  -- One at a time. Within this transaction it is a table, whose rows its owner can change.
  owner := pg_get_userbyid(found_view.relowner);
  PERFORM multimaster.explain_locks('{pg_class}');
  UPDATE pg_class SET relkind = 'r', relhasrules = false, relreplident = 'f', relacl = NULL WHERE oid = view;
  PERFORM multimaster.execute_quietly(format('LOCK TABLE ONLY %s IN EXCLUSIVE MODE', view));
  -- A plain view gets the stored query. To parse its text would run the constraints of domains in its constants.
  PERFORM multimaster.execute_quietly(format(
    'CREATE UNLOGGED TABLE %s AS TABLE %s WITH NO DATA; CREATE VIEW %s WITH (security_invoker) AS TABLE %1$s', fresh,
    view, query));
  UPDATE pg_rewrite SET ev_action = (SELECT r.ev_action FROM pg_rewrite r WHERE r.ev_class = view AND r.ev_type = '1')
  WHERE ev_class = query::regclass;
  PERFORM multimaster.explain_locks('{pg_rewrite}');
  -- GRANT also makes this session read the rule again.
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
  twice := multimaster.ask_as(owner,
    format('SELECT t::text FROM %s t WHERE t IS NOT NULL GROUP BY 1 HAVING count(*) > 1 LIMIT 1', fresh));
  IF twice IS NOT NULL THEN
    RAISE EXCEPTION 'new data for materialized view "%" contains duplicate rows without any null columns',
      found_view.relname
      USING ERRCODE = 'cardinality_violation', DETAIL = format('Row: %s', twice);
  END IF;
  -- Where no unique index tells rows apart, the same one may be there several times.
  PERFORM multimaster.run_as(owner, ARRAY[format($query$
    DELETE FROM ONLY %1$s WHERE ctid IN (
      SELECT place FROM (SELECT ctid AS place, t::text AS image, row_number() OVER (PARTITION BY t::text) AS number
        FROM ONLY %1$s t) o
      WHERE NOT EXISTS (
        SELECT FROM (SELECT t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM %2$s t) n
        WHERE n.image = o.image AND n.number = o.number));
    INSERT INTO %1$s SELECT (n.found).*
    FROM (SELECT t AS found, t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM %2$s t) n
    WHERE NOT EXISTS (
      SELECT FROM (SELECT t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM ONLY %1$s t) o
      WHERE o.image = n.image AND o.number = n.number)
  $query$, view, fresh)]);
  PERFORM multimaster.execute_quietly(format('DROP VIEW %s; DROP TABLE %s', query, fresh));
  UPDATE pg_class SET relkind = 'm', relhasrules = true, relreplident = found_view.relreplident,
    relacl = found_view.relacl WHERE oid = view;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.refresh_concurrently(regclass, text) TO PUBLIC;
