import type { CatalogModule } from '../module.ts';

/**
 * REFRESH MATERIALIZED VIEW CONCURRENTLY. PostgreSQL's own uses a temporary table, so its transaction can't be
 * prepared. Here the rows that have changed are changed, and nothing else, which readers don't wait for on any node: on
 * the others they arrive as rows (apply/filled-views.ts).
 */
export const REFRESH: CatalogModule = {
  install: `
-- PostgreSQL folds a predicate without columns away.
CREATE OR REPLACE FUNCTION multimaster.tells_rows_apart(view regclass) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM pg_index i WHERE i.indrelid = view AND i.indisunique AND i.indimmediate AND i.indisvalid AND i.indexprs IS NULL
      AND coalesce(i.indpred::text, '') !~ '[{]VAR '
  )
$function$;

-- Functions of the view may need the search_path of who refreshes it.
CREATE OR REPLACE FUNCTION multimaster.refresh_quietly(view text, path text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET session_replication_role = replica SET multimaster.quiet = on AS $function$
BEGIN
  PERFORM set_config('search_path', path, true);
  EXECUTE pg_catalog.concat('REFRESH MATERIALIZED VIEW ', view);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refresh_concurrently(view regclass, path text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 1 AS $function$
DECLARE
  found_view pg_class;
  definition text;
  twice text;
  fresh text := format('multimaster.%I', 'refreshed ' || view::oid);
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
BEGIN
  SELECT * INTO found_view FROM pg_class WHERE oid = view;
  IF found_view.relkind <> 'm' THEN
    RAISE EXCEPTION '"%" is not a materialized view', found_view.relname USING ERRCODE = 'feature_not_supported';
  ELSIF NOT pg_has_role(caller, found_view.relowner, 'USAGE') THEN
    RAISE EXCEPTION 'must be owner of materialized view %', found_view.relname USING ERRCODE = 'insufficient_privilege';
  ELSIF NOT found_view.relispopulated THEN
    RAISE EXCEPTION 'CONCURRENTLY cannot be used when the materialized view is not populated' USING ERRCODE = 'feature_not_supported';
  ELSIF NOT multimaster.tells_rows_apart(view) THEN
    RAISE EXCEPTION 'cannot refresh materialized view "%" concurrently', view USING ERRCODE = 'object_not_in_prerequisite_state',
      HINT = 'Create a unique index with no WHERE clause on one or more columns of the materialized view.';
  END IF;
  -- One at a time. Within this transaction it is a table, whose rows its owner can change.
  definition := pg_get_viewdef(view);
  PERFORM multimaster.explain_locks('{pg_class}');
  UPDATE pg_class SET relkind = 'r', relhasrules = false, relreplident = 'f', relacl = NULL WHERE oid = view;
  PERFORM multimaster.execute_quietly(format('LOCK TABLE ONLY %s IN EXCLUSIVE MODE', view));
  -- PostgreSQL runs the query, as the owner and with what it forbids there.
  PERFORM multimaster.execute_quietly(format('CREATE MATERIALIZED VIEW %s AS %s WITH NO DATA', fresh, rtrim(definition, ';')));
  PERFORM multimaster.execute_quietly(format('ALTER MATERIALIZED VIEW %s OWNER TO %I', fresh, pg_get_userbyid(found_view.relowner)));
  PERFORM multimaster.refresh_quietly(fresh, path);
  IF NOT multimaster.tells_rows_apart(view) THEN
    RAISE EXCEPTION 'could not find suitable unique index on materialized view%',
      CASE WHEN current_setting('server_version_num')::int >= 180000 THEN format(' "%s"', found_view.relname) ELSE '' END
      USING ERRCODE = 'feature_not_supported';
  END IF;
  twice := multimaster.execute_as_owner(view,
    format('SELECT t::text INTO answer FROM %s t WHERE t IS NOT NULL GROUP BY 1 HAVING count(*) > 1 LIMIT 1', fresh));
  IF twice IS NOT NULL THEN
    RAISE EXCEPTION 'new data for materialized view "%" contains duplicate rows without any null columns', found_view.relname
      USING ERRCODE = 'cardinality_violation', DETAIL = format('Row: %s', twice);
  END IF;
  -- Where no unique index tells rows apart, the same one may be there several times.
  PERFORM multimaster.execute_as_owner(view, format($query$
    DELETE FROM ONLY %1$s WHERE ctid IN (
      SELECT place FROM (SELECT ctid AS place, t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM ONLY %1$s t) o
      WHERE NOT EXISTS (SELECT FROM (SELECT t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM %2$s t) n
        WHERE n.image = o.image AND n.number = o.number));
    INSERT INTO %1$s SELECT (n.found).* FROM (SELECT t AS found, t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM %2$s t) n
    WHERE NOT EXISTS (SELECT FROM (SELECT t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM ONLY %1$s t) o
      WHERE o.image = n.image AND o.number = n.number)
  $query$, view, fresh));
  PERFORM multimaster.execute_quietly(format('DROP MATERIALIZED VIEW %s', fresh));
  UPDATE pg_class SET relkind = 'm', relhasrules = true, relreplident = found_view.relreplident, relacl = found_view.relacl WHERE oid = view;
END
$function$;
`,
  grants: `
GRANT EXECUTE ON FUNCTION multimaster.refresh_concurrently(regclass, text) TO PUBLIC;
`,
};
