-- What particular extensions need; see docs/reference/extensions.md.

-- @install

-- pg_repack swaps the files of a table on its own node, which schema-digest.sql refuses. This stops it at its first
-- step.
CREATE OR REPLACE FUNCTION multimaster.refuse_repack() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF NOT EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'pg_repack') THEN RETURN; END IF;
  IF EXISTS (SELECT FROM pg_event_trigger_ddl_commands() c WHERE c.schema_name = 'repack' AND NOT c.in_extension) THEN
    RAISE feature_not_supported USING MESSAGE = 'pg_repack is not supported in a coordinated database',
      DETAIL = 'It would replace the table on one node only.',
      HINT = 'Use VACUUM FULL, CLUSTER or REINDEX CONCURRENTLY.';
  END IF;
END
$function$;

-- On replay. The scheduler reads its jobs again when the cache entry of their table is invalidated.
CREATE OR REPLACE FUNCTION multimaster.reload_cron_jobs() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE pg_class SET relname = relname
  WHERE oid = to_regclass('{{CRON_JOBS}}') AND EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'pg_cron')
$function$;

-- @define cron_history
-- The table in which the scheduler of pg_cron records its runs, directly on its own server; or null.
(CASE WHEN EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'pg_cron') THEN to_regclass('cron.job_run_details') END)

-- @define hide_prepare
-- Before PostgreSQL 17, pg_stat_statements would keep an entry for each PREPARE TRANSACTION, as no two have the
-- same name. This switches that off until the end of the transaction. It needs a superuser, and its value is never
-- null.
CASE
  WHEN pg_catalog.current_setting('pg_stat_statements.track_utility', true) OPERATOR(pg_catalog.=) 'on'
  AND pg_catalog.current_setting('server_version_num') OPERATOR(pg_catalog.<) '170000'
  THEN pg_catalog.set_config('pg_stat_statements.track_utility', 'off', true) ELSE '' END
