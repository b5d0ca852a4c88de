-- The views and functions that reach the sessions of all nodes (docs/internals/activity.md).

-- @install

CREATE OR REPLACE FUNCTION multimaster.activity_request(state jsonb, action text, node integer, pid integer)
RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF (action IN ('activity', 'blockers', 'find', 'cancel', 'terminate', 'statements') AND pid IS NOT NULL) IS NOT TRUE
  THEN
    RAISE invalid_parameter_value USING MESSAGE = 'invalid request about sessions';
  END IF;
  IF action = 'statements' THEN
    PERFORM FROM pg_extension e WHERE e.extname = 'pg_stat_statements';
    IF NOT FOUND THEN
      RAISE object_not_in_prerequisite_state
        USING MESSAGE = 'extension "pg_stat_statements" is not installed in this database',
          HINT = 'Add it to shared_preload_libraries, restart, and run CREATE EXTENSION pg_stat_statements.';
    END IF;
  END IF;
  RETURN jsonb_build_object('action', action, 'node', node, 'pid', pid, 'role', current_user,
    'isSuperuser', EXISTS (SELECT FROM pg_roles r WHERE r.rolname = current_user AND r.rolsuper));
END
$function$;

-- Returns the answer that a mailbox has for a request, or null.
CREATE OR REPLACE FUNCTION multimaster.posted_answer(mailbox integer, token text) RETURNS jsonb
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  posted text[];
BEGIN
  IF pg_read_file({{mailbox_file}}, 0, length(token), true) IS DISTINCT FROM token THEN RETURN NULL; END IF;
  posted := string_to_array(pg_read_file({{mailbox_file}}), ' ');
  RETURN CASE WHEN posted[3] = token THEN multimaster.from_utf8(decode(posted[2], 'hex'))::jsonb END;
END
$function$;

-- Sends a sealed request to the proxy in a notice, and polls a mailbox (transactions/gate.sql) for the answers.
CREATE OR REPLACE FUNCTION multimaster.send_activity_request(request jsonb) RETURNS jsonb
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  token text := coalesce(request ->> 'token', gen_random_uuid()::text);
  mailbox integer := {{own_mailbox}};
  content text :=
    encode(multimaster.to_utf8((request || jsonb_build_object('mailbox', mailbox, 'token', token))::text), 'hex');
  expiry timestamptz := clock_timestamp() + interval '20 s';
  answer jsonb;
BEGIN
  IF current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' THEN
    RAISE object_not_in_prerequisite_state USING HINT = 'Connect to the port of pgmm.',
      MESSAGE = 'the sessions of the cluster can be reached only through its proxy';
  END IF;
  RAISE INFO '% %', multimaster.seal_of(concat_ws(' ', 'activity', pg_backend_pid(), content)), content
    USING ERRCODE = '{{ACTIVITY_NOTICE}}';
  WHILE clock_timestamp() < expiry LOOP
    PERFORM pg_sleep(0.003);
    answer := multimaster.posted_answer(mailbox, token);
    IF answer IS NOT NULL THEN RETURN answer; END IF;
  END LOOP;
  RAISE object_not_in_prerequisite_state USING MESSAGE = 'the proxy did not answer a request about sessions',
    HINT = 'Its log has the reason.';
END
$function$;

-- A SECURITY DEFINER function cannot tell who has called it. This aggregate passes it the current user in a way that
-- the caller cannot alter: only the aggregate's owner may call the two functions separately.
CREATE OR REPLACE AGGREGATE multimaster.ask_nodes(text, integer, integer) (
  STYPE = jsonb, SFUNC = multimaster.activity_request, FINALFUNC = multimaster.send_activity_request);

-- Returns the rows with which the node "target" answers, or all nodes if that is null. In the second case a node that
-- cannot answer causes only a warning.
CREATE OR REPLACE FUNCTION multimaster.from_nodes(action text, target integer, pid integer)
RETURNS TABLE (node integer, item jsonb) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  answers jsonb := (SELECT multimaster.ask_nodes(action, target, pid));
  answer record;
BEGIN
  FOR answer IN SELECT * FROM jsonb_to_recordset(answers) a (node integer, rows text, error jsonb) LOOP
    IF answer.error IS NULL THEN
      RETURN QUERY SELECT answer.node, jsonb_array_elements(answer.rows::jsonb);
    ELSIF target IS NULL AND answer.error ->> 'sqlstate' <> '42501' THEN
      RAISE WARNING 'could not list the % of node %: %',
        CASE action WHEN 'statements' THEN action ELSE 'sessions' END, answer.node, answer.error ->> 'message';
    ELSIF answer.error ? 'detail' THEN
      RAISE USING {{node_error}}, DETAIL = answer.error ->> 'detail';
    ELSIF answer.error ? 'hint' THEN
      RAISE USING {{node_error}}, HINT = answer.error ->> 'hint';
    ELSE
      RAISE USING {{node_error}};
    END IF;
  END LOOP;
  IF answers = '[]' THEN
    RAISE invalid_parameter_value USING MESSAGE = format('node %s is not a data node of the cluster', target);
  END IF;
END
$function$;

-- Creates the view multimaster.activity, or gives it the columns that a proxy before SINCE_0_11 has not installed. That
-- is left until the end of the upgrade (features/activity/activity-views.ts), and must not keep other queries waiting.
CREATE OR REPLACE FUNCTION multimaster.extend_activity() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '50ms' AS $function$
BEGIN
  PERFORM FROM pg_attribute a WHERE a.attrelid = to_regclass('multimaster.activity') AND a.attname = 'client_addr';
  IF FOUND THEN RETURN; END IF;
  PERFORM multimaster.execute_quietly($view$
    CREATE OR REPLACE VIEW multimaster.activity AS
    SELECT n.node, a.pid, a.datname, a.usename, a.application_name, a.backend_type, a.backend_start, a.xact_start,
      a.query_start, a.state_change, a.state, a.wait_event_type, a.wait_event, a.query, a.client_addr, a.client_port
    FROM multimaster.from_nodes('activity', NULL, 0) n, pg_catalog.jsonb_to_record(n.item) a (
      pid integer, datname name, usename name, application_name text, backend_type text, backend_start timestamptz,
      xact_start timestamptz, query_start timestamptz, state_change timestamptz, state text, wait_event_type text,
      wait_event text, query text, client_addr inet, client_port integer)
  $view$);
END
$function$;

SELECT multimaster.extend_activity() WHERE to_regclass('multimaster.activity') IS NULL;
SELECT multimaster.set_comment('multimaster.activity', NULL, 'pg_stat_activity of all nodes');

SELECT multimaster.define_view('multimaster.blockers', $view$
  WITH waits AS (
    SELECT n.node, w.* FROM multimaster.from_nodes('blockers', NULL, 0) n, pg_catalog.jsonb_to_record(n.item)
      w (pid integer, "blockingNode" integer, "blockingPid" integer, wants text, blocks text))
  SELECT b.node, b.pid, b.blocking_node, b.blocking_pid FROM (
    SELECT w.node, w.pid, w."blockingNode", w."blockingPid" FROM waits w WHERE w."blockingNode" IS NOT NULL
    UNION
    SELECT w.node, w.pid, h.node, h.pid FROM waits w JOIN waits h ON h.blocks = w.wants
    WHERE (w.node, w.pid) <> (h.node, h.pid)
  ) b (node, pid, blocking_node, blocking_pid)
$view$);
SELECT multimaster.set_comment('multimaster.blockers', NULL, 'the waiting sessions of all nodes, and their blockers');

CREATE OR REPLACE FUNCTION multimaster.cancel_backend(node integer, pid integer) RETURNS boolean
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  {{signal_on_node(cancel)}}
  RETURN true;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.terminate_backend(node integer, pid integer, timeout bigint DEFAULT 0)
RETURNS boolean LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  began timestamptz := clock_timestamp();
BEGIN
  IF timeout < 0 THEN RAISE numeric_value_out_of_range USING MESSAGE = '"timeout" must not be negative'; END IF;
  {{signal_on_node(terminate)}}
  IF timeout = 0 THEN RETURN true; END IF;
  WHILE EXISTS (SELECT FROM multimaster.from_nodes('find', node, pid)) LOOP
    {{end_after_timeout}}
    PERFORM pg_sleep(0.05);
  END LOOP;
  RETURN true;
END
$function$;

-- Returns the other node on which a client has this process ID, or null. A process that the transaction has seen in
-- pg_stat_activity is the one that is meant, even if it has exited since. Any other ID may come from another
-- connection, and is refused if several nodes have it.
CREATE OR REPLACE FUNCTION multimaster.node_of_backend(pid integer) RETURNS integer
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  listed integer := multimaster.listed_node(pid);
  nodes integer[];
  is_here boolean;
BEGIN
  IF listed > 0 THEN RETURN listed; END IF;
  IF pid <= 0 OR pid = pg_backend_pid() THEN RETURN NULL; END IF;
  IF listed = 0 OR NOT {{is_client}} THEN
    IF {{is_local_process}} THEN RETURN NULL; END IF;
  END IF;
  SELECT array_agg(n.node ORDER BY n.node), bool_or(n.item -> 'isHere' = 'true') INTO nodes, is_here
  FROM multimaster.from_nodes('find', NULL, pid) n;
  IF cardinality(nodes) > 1 THEN
    RAISE ambiguous_parameter USING MESSAGE = format('PID %s exists on nodes %s', pid, array_to_string(nodes, ', ')),
      HINT = {{name_the_node}};
  END IF;
  IF nodes IS NULL OR is_here THEN RETURN NULL; END IF;
  IF {{is_local_process}} THEN
    RAISE ambiguous_parameter USING MESSAGE = format('PID %s exists on this node and on node %s', pid, nodes[1]),
      HINT = {{name_the_node}};
  END IF;
  RETURN nodes[1];
END
$function$;

-- The session calls these two functions in place of the built-in ones (sql/cluster-functions.ts).
CREATE OR REPLACE FUNCTION multimaster.pg_cancel_backend(pid integer) RETURNS boolean
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN coalesce(multimaster.cancel_backend(multimaster.node_of_backend(pid), pid), pg_cancel_backend(pid));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.pg_terminate_backend(pid integer, timeout bigint DEFAULT 0) RETURNS boolean
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN coalesce(
    multimaster.terminate_backend(multimaster.node_of_backend(pid), pid, timeout), pg_terminate_backend(pid, timeout));
END
$function$;

-- @grants

GRANT SELECT ON multimaster.activity TO PUBLIC;
GRANT SELECT ON multimaster.blockers TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.ask_nodes(text, integer, integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.from_nodes(text, integer, integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.cancel_backend(integer, integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.terminate_backend(integer, integer, bigint) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.node_of_backend(integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.pg_cancel_backend(integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.pg_terminate_backend(integer, bigint) TO PUBLIC;

-- @define own_mailbox
-- Unlike process IDs, backend numbers are few, and so are the files. Procedures use the numbers from 0 up.
(SELECT -1 - split_part(l.virtualtransaction, '/', 1)::integer FROM pg_locks l
  WHERE l.pid = pg_backend_pid() AND l.locktype = 'virtualxid' LIMIT 1)

-- @define is_local_process
-- This fixes the transaction's snapshot of pg_stat_activity, so the ordinary case must not evaluate it.
EXISTS (SELECT FROM pg_stat_get_activity(pid))

-- @define name_the_node
'Use multimaster.cancel_backend(node, pid) or multimaster.terminate_backend(node, pid).'

-- @define node_error
ERRCODE = answer.error ->> 'sqlstate', MESSAGE = answer.error ->> 'message'

-- @define signal_on_node(action)
IF NOT EXISTS (SELECT FROM multimaster.from_nodes('{{action}}', node, pid)) THEN
  RAISE WARNING 'PID % is not a PostgreSQL backend process on node %', pid, node;
  RETURN false;
END IF;

-- @define end_after_timeout
IF extract(epoch FROM clock_timestamp() - began) * 1000 >= timeout THEN
  RAISE WARNING 'backend with PID % did not terminate within % milliseconds', pid, timeout;
  RETURN false;
END IF;
