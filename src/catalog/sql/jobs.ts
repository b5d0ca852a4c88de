/**
 * Jobs: what every node runs for itself, as it takes no transaction (src/jobs). That one was ordered, what came of it on each node, and what follows
 * from that, is written by coordinated transactions that call these functions; so all nodes have it, in log order, one that was away when it returns.
 *
 * `job_state` is this node's own. A job's end is written only when all members have come to its goal, and waits, on a node that catches up, until that
 * one has, too: whatever the log holds behind it may need what the job has made.
 */
export const JOBS_SQL = `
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
COMMENT ON TABLE multimaster.job IS 'Statements that every node runs for itself; see "pgmm status".';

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

REVOKE ALL ON multimaster.job_count, multimaster.job, multimaster.job_report, multimaster.job_state FROM PUBLIC;

-- One after the other in the whole cluster, as each waits for the row that the one before has changed: every node has them in the same order.
CREATE OR REPLACE FUNCTION multimaster.order_job(id text, queue text, origin integer, command text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  place bigint;
BEGIN
  UPDATE multimaster.job_count c SET last = c.last + 1 RETURNING c.last INTO place;
  INSERT INTO multimaster.job (id, number, queue, origin, command) VALUES (id, place, queue, origin, command);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.report_job(job text, node integer, goal text, failure text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  INSERT INTO multimaster.job_report VALUES (job, node, goal, failure) ON CONFLICT DO NOTHING
$function$;

-- Whoever finds the job elsewhere than at goal 'before' comes too late.
CREATE OR REPLACE FUNCTION multimaster.lead_job(job text, before text, next text, outcome text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE multimaster.job j SET goal = next, outcome = coalesce(j.outcome, lead_job.outcome)
  WHERE j.id = job AND j.goal = before AND NOT j.ended
$function$;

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
    RAISE EXCEPTION 'job % is still to be done on this node', found.number USING ERRCODE = '55000';
  END IF;
  UPDATE multimaster.job j SET ended = true, outcome = coalesce(j.outcome, end_job.outcome) WHERE j.id = job;
  DELETE FROM multimaster.job_report r WHERE r.job = end_job.job;
END
$function$;
`;
