-- The runs of pg_cron's jobs (docs/internals/logins.md).

-- @install

-- The last run of each job. A replicated statement inserts the row, so the key admits one node for each run. `due` is
-- in seconds since 1970; `pid` and `start` identify the backend.
CREATE TABLE IF NOT EXISTS multimaster.cron_run (
  job bigint,
  due bigint,
  digest text NOT NULL,
  node integer NOT NULL,
  pid integer NOT NULL,
  start bigint NOT NULL,
  PRIMARY KEY (job, due)
);

-- @uninstall

DO $do$
BEGIN
  IF NOT EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'pg_cron') THEN RETURN; END IF;
  UPDATE {{CRON_JOBS}}
  SET nodename = regexp_replace(nodename, {{cron_redirection}}, ''), nodeport = current_setting('port')::integer
  WHERE nodename ~ {{cron_redirection}};
  UPDATE pg_class SET relname = relname WHERE oid = '{{CRON_JOBS}}'::regclass;
END
$do$;

-- @export cron_redirection
-- A pattern for what the proxy puts before a job's `nodename`: its own host, and a mark. To libpq, the whole is a list
-- of hosts.
'^[^,]*,/pgmm,'
