-- Through a proxy, pg_stat_activity also lists the clients of the other members (docs/internals/activity.md). On a
-- direct connection to PostgreSQL, the view behaves as usual.

-- @install

-- Returns the answers of the other members. A trigger may read the view for each row, so a statement uses them again
-- for a moment. They stay in the mailbox: in a parameter, a role could read what a SECURITY DEFINER function has seen.
CREATE OR REPLACE FUNCTION multimaster.member_answers(request jsonb) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  kept jsonb := nullif(multimaster.get_sealed('member_answers', statement_timestamp_here()), '');
  token text;
  answers jsonb;
BEGIN
  IF kept -> 'request' = request AND (kept ->> 'expiry')::numeric > extract(epoch FROM clock_timestamp()) THEN
    answers := multimaster.posted_answer((kept ->> 'mailbox')::integer, kept ->> 'token');
  END IF;
  IF answers IS NOT NULL THEN RETURN answers; END IF;
  token := gen_random_uuid();
  answers := multimaster.send_activity_request(request || jsonb_build_object('action', 'sessions', 'token', token));
  PERFORM multimaster.set_sealed('member_answers', statement_timestamp_here(), jsonb_build_object('request', request,
    'mailbox', {{own_mailbox}}, 'token', token, 'expiry', extract(epoch FROM clock_timestamp()) + 0.1)::text);
  RETURN answers;
END
$function$;

-- Returns the rows of the other members, each with a process ID that no other row of the view has. The transaction
-- remembers the node of each, so that a signal for that ID cannot reach another process. The addresses of this node's
-- clients follow, as rows with the key "isHere".
CREATE OR REPLACE FUNCTION multimaster.list_sessions(request jsonb) RETURNS jsonb
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  answers jsonb := multimaster.member_answers(request);
  failed record;
  sessions jsonb;
  nodes jsonb;
BEGIN
  FOR failed IN
    SELECT a.*, format('could not list the sessions of node %s: %s', a.node, a.error ->> 'message') AS message
    FROM jsonb_to_recordset(answers) a (node integer, error jsonb) WHERE a.error IS NOT NULL
  LOOP
    -- An operator needs the view during an outage, but a write must not rely on an incomplete list.
    IF current_setting('transaction_read_only') = 'off' THEN
      RAISE USING ERRCODE = failed.error ->> 'sqlstate', MESSAGE = failed.message,
        HINT = 'Retry, or use a READ ONLY transaction to list the sessions of the remaining nodes.';
    END IF;
    RAISE WARNING '%', failed.message;
  END LOOP;
  SELECT jsonb_agg(s.item || jsonb_build_object('pid', s.pid)), jsonb_object_agg(s.pid, s.node) INTO sessions, nodes
  FROM (
    SELECT a.node, item, r.pid + CASE
      WHEN r.pid IN (SELECT l.pid FROM pg_stat_get_activity(NULL) l)
        OR row_number() OVER (PARTITION BY r.pid ORDER BY a.node) > 1 THEN a.node * {{PIDS_PER_NODE}} ELSE 0 END AS pid
    FROM jsonb_to_recordset(answers) a (node integer, rows text), jsonb_array_elements(a.rows::jsonb) item,
      jsonb_to_record(item) r (pid integer, datname name, usename name, backend_type text)
    -- The type of another role's process is hidden.
    WHERE coalesce(r.backend_type = 'client backend', r.datname IS NOT NULL AND r.usename IS NOT NULL)
  ) s;
  PERFORM multimaster.set_sealed('listed_sessions', transaction_timestamp(), coalesce(nodes, '{}')::text);
  RETURN coalesce(sessions, '[]') || coalesce((
    SELECT jsonb_agg(item) FROM jsonb_to_recordset(answers) a (rows text), jsonb_array_elements(a.rows::jsonb) item
    WHERE item ? 'isHere'), '[]');
END
$function$;

CREATE OR REPLACE AGGREGATE multimaster.ask_members(text, integer, integer) (
  STYPE = jsonb, SFUNC = multimaster.activity_request, FINALFUNC = multimaster.list_sessions);

-- It is declared STABLE like pg_stat_get_activity(), so that the view stays a read.
CREATE OR REPLACE FUNCTION multimaster.other_sessions() RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF NOT {{is_client}} THEN RETURN NULL; END IF;
  RETURN (SELECT multimaster.ask_members('activity', NULL, 0));
END
$function$;

-- Returns the node on which pg_stat_activity has last shown this process ID to the transaction. The result is 0 for any
-- other ID, and null if the transaction has not read the view.
CREATE OR REPLACE FUNCTION multimaster.listed_node(pid integer) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  nodes jsonb := nullif(multimaster.get_sealed('listed_sessions', transaction_timestamp()), '');
BEGIN
  RETURN CASE WHEN nodes IS NOT NULL THEN coalesce((nodes -> pid::text)::integer, 0) END;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.is_listed_elsewhere(pid integer) RETURNS boolean
LANGUAGE plpgsql AS $function$
BEGIN
  {{avoid_nested_jit}}
  RETURN multimaster.listed_node(pid) OPERATOR(pg_catalog.>) 0;
END
$function$;

-- These bodies work like those in locks/lock-reports.sql. The planner does not inline them if an argument is a subquery
-- or is volatile, so a SELECT is also redirected by its text (sql/cluster-functions.ts).
CREATE OR REPLACE FUNCTION pg_catalog.pg_cancel_backend(integer) RETURNS boolean COST 1
RETURN CASE WHEN multimaster.is_listed_elsewhere($1) THEN multimaster.cancel_backend(multimaster.listed_node($1), $1)
  ELSE pg_cancel_backend($1) END;

CREATE OR REPLACE FUNCTION pg_catalog.pg_terminate_backend(pid integer, timeout bigint DEFAULT 0) RETURNS boolean COST 1
RETURN CASE WHEN multimaster.is_listed_elsewhere($1)
  THEN multimaster.terminate_backend(multimaster.listed_node($1), $1, $2) ELSE pg_terminate_backend($1, $2) END;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.ask_members(text, integer, integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.other_sessions() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.listed_node(integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.is_listed_elsewhere(integer) TO PUBLIC;

-- @uninstall

DO $do$
BEGIN
  IF to_regproc('multimaster.other_sessions') IS NULL THEN RETURN; END IF;
  CREATE OR REPLACE VIEW pg_catalog.pg_stat_activity AS {{server_activity}};
  CREATE OR REPLACE FUNCTION pg_catalog.pg_cancel_backend(integer) RETURNS boolean STRICT PARALLEL SAFE
    LANGUAGE internal AS 'pg_cancel_backend';
  CREATE OR REPLACE FUNCTION pg_catalog.pg_terminate_backend(pid integer, timeout bigint DEFAULT 0) RETURNS boolean
    STRICT PARALLEL SAFE LANGUAGE internal AS 'pg_terminate_backend';
END
$do$;

-- @export extend_activity_view
-- Redefines the view, unless a prepared transaction has read it: that transaction can end only after the proxy has
-- started. This therefore runs at each start.
--
-- The other members come first, so that their nodes are known before any row is signalled. Their transaction IDs and
-- query IDs are omitted, because they would mean something else here.
DO $do$
BEGIN
  IF strpos(pg_get_viewdef('pg_catalog.pg_stat_activity'::regclass), 'isHere') > 0 OR EXISTS (
    SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database AND d.datname = current_database()
    WHERE l.relation = 'pg_catalog.pg_stat_activity'::regclass AND l.pid IS NULL
  ) THEN RETURN; END IF;
  CREATE OR REPLACE VIEW pg_catalog.pg_stat_activity AS
  WITH listed AS MATERIALIZED (
    SELECT * FROM jsonb_to_recordset(multimaster.other_sessions()) s (
      datname name, pid integer, usename name, application_name text, client_addr inet, client_hostname text,
      client_port integer, backend_start timestamptz, xact_start timestamptz, query_start timestamptz,
      state_change timestamptz, wait_event_type text, wait_event text, state text, query text, backend_type text,
      "isHere" boolean))
  SELECT d.oid AS datid, d.datname, s.pid, NULL::integer AS leader_pid, u.oid AS usesysid, u.rolname AS usename,
    s.application_name, s.client_addr, s.client_hostname, s.client_port, s.backend_start, s.xact_start, s.query_start,
    s.state_change, s.wait_event_type, s.wait_event, s.state, NULL::xid AS backend_xid, NULL::xid AS backend_xmin,
    NULL::bigint AS query_id, s.query, s.backend_type
  FROM listed s LEFT JOIN pg_database d ON d.datname = s.datname LEFT JOIN pg_authid u ON u.rolname = s.usename
  WHERE s."isHere" IS NULL
  UNION ALL
  SELECT s.datid, s.datname, s.pid, s.leader_pid, s.usesysid, s.usename, s.application_name,
    CASE WHEN c."isHere" THEN c.client_addr ELSE s.client_addr END,
    CASE WHEN c."isHere" THEN NULL ELSE s.client_hostname END,
    CASE WHEN c."isHere" THEN c.client_port ELSE s.client_port END, s.backend_start, s.xact_start, s.query_start,
    s.state_change, s.wait_event_type, s.wait_event, s.state, s.backend_xid, s.backend_xmin, s.query_id, s.query,
    s.backend_type
  FROM ({{server_activity}}) s LEFT JOIN listed c ON c."isHere" AND c.pid = s.pid AND s.client_port IS NOT NULL;
END
$do$;

-- @define server_activity
-- PostgreSQL's own columns and rows of pg_stat_activity.
SELECT s.datid, d.datname, s.pid, s.leader_pid, s.usesysid, u.rolname AS usename, s.application_name, s.client_addr,
  s.client_hostname, s.client_port, s.backend_start, s.xact_start, s.query_start, s.state_change, s.wait_event_type,
  s.wait_event, s.state, s.backend_xid, s.backend_xmin, s.query_id, s.query, s.backend_type
FROM pg_stat_get_activity(NULL) s LEFT JOIN pg_database d ON s.datid = d.oid LEFT JOIN pg_authid u ON s.usesysid = u.oid
