-- The tables and functions of jobs (src/features/jobs): statements that every node runs for itself, because they cannot
-- run in a transaction. Replicated transactions call these functions to queue a job, to report each node's result, and
-- to record the next step. All nodes therefore have the same rows in log order, and an absent node gets them in
-- catch-up.
--
-- A job's _goal_ is the phase that the nodes must complete next: 'do', 'finish' or 'undo'. Each node keeps its own
-- progress in `job_state`. A job is ended only when all members have completed the phase. A node in catch-up must
-- complete it too before it replays the job's end, because later transactions may depend on the job's result.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.job_count (
  only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
  last bigint NOT NULL
);
INSERT INTO multimaster.job_count (last) VALUES (0) ON CONFLICT DO NOTHING;

CREATE TABLE IF NOT EXISTS multimaster.job (
  id text PRIMARY KEY,
  number bigint NOT NULL,
  queue text NOT NULL,
  origin integer NOT NULL,
  command text NOT NULL,
  goal text NOT NULL DEFAULT 'do',
  outcome text,
  ended boolean NOT NULL DEFAULT false
);
SELECT multimaster.set_comment('multimaster.job', NULL,
  'Statements that every node runs for itself; see "pgmm status".');

CREATE TABLE IF NOT EXISTS multimaster.job_report (
  job text,
  node integer,
  goal text,
  failure text,
  PRIMARY KEY (job, node, goal)
);

CREATE TABLE IF NOT EXISTS multimaster.job_state (
  job text PRIMARY KEY,
  note text,
  goal text,
  failure text
);

-- The parent table of each unfinished DETACH PARTITION job. The rows are local to this node.
CREATE TABLE IF NOT EXISTS multimaster.job_parent (
  job text PRIMARY KEY,
  relation regclass NOT NULL,
  name text NOT NULL
);

-- Resolves the name of a job's target table with the client's search_path and role.
CREATE OR REPLACE FUNCTION multimaster.target_of_job(command jsonb) RETURNS regclass
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  target text := command #>> '{job,target}';
BEGIN
  PERFORM {{set_job_path}};
  RETURN pg_catalog.to_regclass(target);
END
$function$;

-- The tables whose indexes an unfinished job may change. The rows are local to this node.
CREATE TABLE IF NOT EXISTS multimaster.job_relation (
  job text,
  relation oid,
  schema name NOT NULL,
  name name NOT NULL,
  PRIMARY KEY (job, relation)
);

-- Returns the tables whose indexes a job may change, with their partitions. A job without a target may change every
-- table that its role can maintain. An unqualified name matches in each schema of the client's search_path, because the
-- client may lack USAGE on the first.
CREATE OR REPLACE FUNCTION multimaster.tables_of_job(command jsonb) RETURNS SETOF oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  targets jsonb := coalesce(command #> '{job,targets}', '[]' || (command #> '{job,target}'));
  client oid := (SELECT r.oid FROM pg_roles r WHERE r.rolname = command ->> 'role');
  schemas name[];
BEGIN
  PERFORM {{set_job_path}};
  schemas := pg_catalog.current_schemas(true);
  PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
  RETURN QUERY WITH RECURSIVE named (oid) AS (
    SELECT coalesce(i.indrelid, c.oid)
    FROM jsonb_array_elements_text(targets) t CROSS JOIN parse_ident(t, false) parts
    JOIN pg_class c ON c.relname = parts[cardinality(parts)]::name
    JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_index i ON i.indexrelid = c.oid
    WHERE coalesce(n.nspname = parts[cardinality(parts) - 1]::name, n.nspname = ANY (schemas))
    UNION SELECT i.indrelid FROM pg_index i WHERE targets IS NULL AND i.indrelid >= 16384
  ), tree (oid) AS (
    SELECT c.oid FROM named JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind <> 't' AND (
      pg_has_role(client, c.relowner, 'USAGE') OR pg_has_role(client, n.nspowner, 'USAGE')
      OR pg_has_role(client, 'pg_database_owner', 'USAGE')
      OR CASE WHEN current_setting('server_version_num')::integer >= 170000
        THEN has_table_privilege(client, c.oid, 'MAINTAIN') END)
    UNION SELECT i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid
  ) SELECT t.oid FROM tree t;
END
$function$;

-- Adds a job's tables to `job_relation`. Called when the job is queued, while every node still has an index that the
-- job drops. Called again when its phase changes, because the names may refer to other tables by then.
CREATE OR REPLACE FUNCTION multimaster.record_job_tables(job_id text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  INSERT INTO multimaster.job_relation
  SELECT job_id, c.oid, n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE c.oid IN (
    SELECT multimaster.tables_of_job(j.command::jsonb) FROM multimaster.job j
    WHERE j.id = job_id AND NOT j.ended AND j.command ~ '"action":"(create-index|drop-index|reindex|rewrite)"')
  ON CONFLICT (job, relation) DO UPDATE SET schema = excluded.schema, name = excluded.name
$function$;

-- Runs after a replayed schema statement. Raises an error if the statement changed a table of an interrupted job, one
-- of its indexes, or the name of its schema. The job's client already has its error, but each node cleans up in its own
-- time. The cleanup would revert the statement, or miss a renamed index, on only some nodes.
CREATE OR REPLACE FUNCTION multimaster.refuse_beside_cleanup() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  jobs text[] := ARRAY(
    SELECT j.id FROM multimaster.job j WHERE NOT j.ended AND j.outcome ~ '"sqlstate":"(57014|55P03)"');
  changed name;
BEGIN
  IF jobs = '{}' THEN RETURN; END IF;
  SELECT r.name INTO changed FROM multimaster.job_relation r
  LEFT JOIN pg_class c ON c.oid = r.relation LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE r.job = ANY (jobs) AND (n.nspname <> r.schema OR r.relation IN (
    SELECT coalesce(i.indrelid, l.relation) FROM pg_locks l LEFT JOIN pg_index i ON i.indexrelid = l.relation
    WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation'
      AND l.mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')));
  IF FOUND THEN
    RAISE object_in_use
      USING MESSAGE = format('cannot change table "%s" until a canceled statement has ended on all nodes', changed),
      HINT = 'Run the transaction again when "pgmm status" no longer lists the job.';
  END IF;
END
$function$;

-- Runs after a replayed schema statement. Raises an error if the statement changed a table from which a job is
-- detaching a partition. Each node waits for its own readers, so the nodes finish the detach at different times. The
-- change would apply to the partition only on nodes where it is still attached, and that difference could not be
-- undone.
CREATE OR REPLACE FUNCTION multimaster.refuse_beside_detach() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  parent multimaster.job_parent;
BEGIN
  FOR parent IN SELECT p.* FROM multimaster.job_parent p JOIN multimaster.job j ON j.id = p.job LOOP
    IF EXISTS (
      SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = parent.relation
        AND l.mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')
    ) THEN
      RAISE object_in_use
        USING MESSAGE = format('cannot change table "%s" while a partition is being detached from it', parent.name),
        HINT = 'Run the transaction again when DETACH PARTITION CONCURRENTLY has ended on all nodes.';
    END IF;
  END LOOP;
END
$function$;

-- Queues a job. The update of the counter row serializes these calls across the cluster, so every node has the jobs in
-- the same order.
CREATE OR REPLACE FUNCTION multimaster.order_job(id text, queue text, origin integer, command text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  place bigint;
BEGIN
  UPDATE multimaster.job_count c SET last = c.last + 1 RETURNING c.last INTO place;
  INSERT INTO multimaster.job (id, number, queue, origin, command) VALUES (id, place, queue, origin, command);
  PERFORM multimaster.record_job_tables(id);
  IF command LIKE '%"action":"detach-partition"%' THEN
    INSERT INTO multimaster.job_parent SELECT id, c.oid, c.relname FROM pg_class c
    WHERE c.oid = (SELECT multimaster.target_of_job(command::jsonb));
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.report_job(job text, node integer, goal text, failure text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  INSERT INTO multimaster.job_report VALUES (job, node, goal, failure) ON CONFLICT DO NOTHING
$function$;

-- Moves a job from phase `before` to phase `next`, for example from 'do' to 'undo'. Does nothing if another transaction
-- has already changed the phase.
CREATE OR REPLACE FUNCTION multimaster.lead_job(job text, before text, next text, outcome text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE multimaster.job j SET goal = next, outcome = coalesce(j.outcome, lead_job.outcome)
  WHERE j.id = job AND j.goal = before AND NOT j.ended;
  SELECT multimaster.record_job_tables(job)
$function$;

-- Ends a job that is in phase `last` ('do', 'finish' or 'undo'). Raises an error if this node has not completed that
-- phase yet. As an exception, a job that has failed in phase 'do' can always be ended.
CREATE OR REPLACE FUNCTION multimaster.end_job(job text, last text, outcome text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  found multimaster.job;
BEGIN
  SELECT * INTO found FROM multimaster.job j WHERE j.id = job AND j.goal = last AND NOT j.ended FOR UPDATE;
  IF found.id IS NULL THEN RETURN; END IF;
  IF (last <> 'do' OR outcome IS NULL) AND NOT EXISTS (
    SELECT FROM multimaster.job_state s WHERE s.job = end_job.job AND s.goal = last AND s.failure IS NULL
  ) THEN
    RAISE EXCEPTION 'job % is still pending on this node', found.number USING ERRCODE = '55000';
  END IF;
  UPDATE multimaster.job j SET ended = true, outcome = coalesce(j.outcome, end_job.outcome) WHERE j.id = job;
  DELETE FROM multimaster.job_report r WHERE r.job = end_job.job;
  DELETE FROM multimaster.job_parent p WHERE p.job = end_job.job;
  DELETE FROM multimaster.job_relation r WHERE r.job = end_job.job;
END
$function$;

-- Keeps a client's backend visibly waiting while the client's job runs. The procedure loops until it is cancelled.
--
-- - `statement` is not used, but makes the job's text appear in pg_stat_activity.
-- - The procedure waits for the job's advisory lock, so that pg_blocking_pids() shows the backend that runs the job.
-- - It commits often, because a concurrent index build waits for every older snapshot.
CREATE OR REPLACE PROCEDURE multimaster.await_job(statement text, is_of_database boolean)
LANGUAGE plpgsql AS $function$
BEGIN
  LOOP
    FOR round IN 1..5 LOOP
      COMMIT;
      BEGIN
        BEGIN
          SET LOCAL lock_timeout = '50ms';
          SET LOCAL {{REPORT_LOCKS}} = off;
          IF is_of_database THEN PERFORM pg_catalog.pg_advisory_xact_lock_shared({{job_lock_key}}); END IF;
          -- Nothing blocked this backend, so there is no lock holder to wait for. Raise an error to roll back the
          -- subtransaction, which releases the lock if it was just acquired.
          RAISE no_data_found;
        EXCEPTION
          WHEN no_data_found THEN PERFORM pg_catalog.pg_sleep(0.05);
          WHEN lock_not_available OR deadlock_detected THEN CONTINUE;
        END;
      EXCEPTION WHEN query_canceled THEN RETURN;
      END;
    END LOOP;
    -- Send a message, because only a failed send lets the backend notice that the proxy has disconnected.
    RAISE INFO 'waiting for a job';
  END LOOP;
END
$function$;

-- @grants

GRANT EXECUTE ON PROCEDURE multimaster.await_job(text, boolean) TO PUBLIC;

-- @define set_job_path
-- Sets search_path to that of the client of the job in the variable `command`.
set_config('search_path',
  regexp_replace(command #>> '{settings,search_path}',
    '"?\$user"?', replace(quote_ident(command ->> 'role'), '\', '\\'), 'g'), true)

-- @define job_lock_key
-- The key of the advisory lock that a backend holds while it runs a job of the database. The lock is not replicated.
1885826413, 6975330

-- @export take_job_lock
-- Takes the job's advisory lock. The lock only serves monitoring, so the job continues if another session holds it.
DO $do$ BEGIN
  SET LOCAL lock_timeout = '100ms';
  PERFORM pg_catalog.pg_advisory_lock({{job_lock_key}});
EXCEPTION WHEN lock_not_available THEN RETURN;
END $do$
