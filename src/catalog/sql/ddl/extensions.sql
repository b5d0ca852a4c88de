-- Special handling of individual extensions; see docs/reference/extensions.md.

-- @install

-- Stops pg_repack at its first step, because it would swap a table's files on one node only. The check at COMMIT
-- (schema-digest.sql) also refuses that swap, but only after pg_repack has done all its work.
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

-- Makes pg_cron reload its jobs after a replay has changed them. The no-op update invalidates the relation cache entry
-- of the job table, which the scheduler watches.
CREATE OR REPLACE FUNCTION multimaster.reload_cron_jobs() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE pg_class SET relname = relname
  WHERE oid = to_regclass('{{CRON_JOBS}}') AND EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'pg_cron')
$function$;

-- @define cron_history
-- The table in which pg_cron records its runs, bypassing the proxy. Null if pg_cron is not installed.
(CASE WHEN EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'pg_cron') THEN to_regclass('cron.job_run_details') END)

-- @define is_cron_run_sequence(relation)
-- Whether a sequence numbers the rows of cron_history. Each server has its own, so the sequence has no turn.
CASE WHEN EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'pg_cron')
  THEN {{relation}} = to_regclass('cron.runid_seq') ELSE false END

-- @define hide_prepare
-- An expression that hides PREPARE TRANSACTION from pg_stat_statements, by turning off track_utility for the rest of
-- the transaction. Before PostgreSQL 17, every gid would get an entry of its own. The expression needs superuser
-- rights, and is never null.
CASE
  WHEN pg_catalog.current_setting('pg_stat_statements.track_utility', true) OPERATOR(pg_catalog.=) 'on'
  AND pg_catalog.current_setting('server_version_num') OPERATOR(pg_catalog.<) '170000'
  THEN pg_catalog.set_config('pg_stat_statements.track_utility', 'off', true) ELSE '' END
