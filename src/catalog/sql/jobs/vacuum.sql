-- Lets ANALYZE and VACUUM reach every node (docs/internals/vacuum.md).

-- @install

-- The tables that another node has analyzed, and this node has yet to. The rows are local to this node. A table can
-- have several, so that two replays never wait for each other. `target` is a value for default_statistics_target.
CREATE TABLE IF NOT EXISTS multimaster.pending_analysis (
  id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
  relation oid NOT NULL,
  target integer
);

-- Returns the roles and settings with which the other nodes run the caller's statement, as JSON in hexadecimal. A
-- setting that comes from this server's configuration is omitted, so that each node keeps its own.
CREATE OR REPLACE FUNCTION multimaster.vacuum_session(path text) RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT encode(multimaster.to_utf8(jsonb_build_object('role', current_user, 'sessionRole', session_user,
    'settings', jsonb_build_object('search_path', path) || jsonb_object_agg(s.name, s.setting))::text), 'hex')
  FROM pg_settings s
  WHERE s.name IN ('lock_timeout', 'statement_timeout') OR s.context = 'user' AND {{is_chosen}} AND (
    starts_with(s.name, 'vacuum_') OR s.name IN ('default_statistics_target', 'maintenance_work_mem',
      'maintenance_io_concurrency', 'max_parallel_maintenance_workers'))
$function$;

-- Adds the schema and the name of each relation to the corresponding element of `targets`, and returns JSON in
-- hexadecimal. Relations that only this node has are omitted.
CREATE OR REPLACE FUNCTION multimaster.vacuum_targets(relations regclass[], targets jsonb) RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT encode(multimaster.to_utf8(coalesce(jsonb_agg(
    targets -> (r.place::integer - 1) || jsonb_build_object('schema', n.nspname, 'name', c.relname) ORDER BY r.place),
    '[]')::text), 'hex')
  FROM unnest(relations) WITH ORDINALITY r (oid, place) JOIN pg_class c ON c.oid = r.oid
    JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE {{has_common_name}}
$function$;

-- Tells the other nodes which tables the transaction has analyzed. ANALYZE keeps its lock until the transaction ends,
-- unless it is rolled back to a savepoint. Other statements take that lock too, but write no statistics.
CREATE OR REPLACE FUNCTION multimaster.announce_analyzed() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  tables jsonb := (
    SELECT jsonb_agg(jsonb_build_object('schema', n.nspname, 'name', c.relname))
    FROM pg_locks l JOIN pg_class c ON c.oid = l.relation JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode = 'ShareUpdateExclusiveLock'
      AND {{has_common_name}} AND EXISTS (SELECT FROM pg_statistic s WHERE s.starelid = c.oid AND age(s.xmin) <= 0));
BEGIN
  IF tables IS NULL THEN RETURN false; END IF;
  PERFORM pg_logical_emit_message(true, '{{ANALYZED_PREFIX}}', multimaster.to_utf8(jsonb_build_object(
    'targets', tables, 'statisticsTarget', (
      SELECT s.setting FROM pg_settings s WHERE s.name = 'default_statistics_target' AND {{is_chosen}}))::text));
  RETURN true;
END
$function$;

-- Records that this node must analyze tables. The request is JSON in UTF-8, and each of its keys is optional:
--
-- - targets: the tables. The default is all tables.
-- - role: omits the tables that this role may not analyze.
-- - nodes: the nodes that the request concerns. The default is all nodes.
-- - statisticsTarget: the client's default_statistics_target.
--
-- A partition is omitted if the request has one of its ancestors, whose analysis includes it.
CREATE OR REPLACE FUNCTION multimaster.queue_analysis(content bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  request jsonb := multimaster.from_utf8(content);
  client oid := (SELECT r.oid FROM pg_roles r WHERE r.rolname = request ->> 'role');
BEGIN
  IF NOT request -> 'nodes' @> (SELECT to_jsonb(i.node_id) FROM multimaster.installation i) THEN RETURN; END IF;
  WITH RECURSIVE named (oid) AS (
    SELECT c.oid FROM jsonb_to_recordset(request -> 'targets') t (schema name, name name)
      JOIN pg_namespace n ON n.nspname = t.schema JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.name
    UNION SELECT c.oid FROM pg_class c WHERE NOT request ? 'targets' AND c.relkind IN ('r', 'p', 'm')
  ), permitted (oid) AS (
    SELECT c.oid FROM named JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE {{has_common_name}} AND (NOT request ? 'role' OR pg_has_role(client, c.relowner, 'USAGE')
      OR pg_has_role(client, 'pg_database_owner', 'USAGE') AND NOT c.relisshared
      OR CASE WHEN current_setting('server_version_num')::integer >= 170000
        THEN has_table_privilege(client, c.oid, 'MAINTAIN') END)
  ), partitions (oid) AS (
    SELECT i.inhrelid FROM permitted p JOIN pg_inherits i ON i.inhparent = p.oid
      JOIN pg_class c ON c.oid = i.inhrelid AND c.relispartition
    UNION SELECT i.inhrelid FROM partitions p JOIN pg_inherits i ON i.inhparent = p.oid
  )
  INSERT INTO multimaster.pending_analysis (relation, target)
  SELECT t.oid, (request ->> 'statisticsTarget')::integer FROM (TABLE permitted EXCEPT TABLE partitions) t;
END
$function$;

-- @grants

-- Sessions call these under the client's role.
GRANT EXECUTE ON FUNCTION multimaster.vacuum_session(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.vacuum_targets(regclass[], jsonb) TO PUBLIC;

-- @define is_chosen
-- Whether the value of `s`, a row of pg_settings, comes from the session, its role or its database.
s.source IN ('session', 'client', 'database user', 'user', 'database', 'global')

-- @define has_common_name
-- Whether the other nodes have relation `c` of schema `n` under the same name. The name of a TOAST table has an OID.
c.relkind IN ('r', 'p', 'm', 'f') AND NOT starts_with(n.nspname, 'pg_temp_')

-- @define announce_analyzed
-- An expression for the end of a transaction that has written, with a superuser's rights and any search_path. It is
-- never null. The counters are those of pg_statistic (OID 2619), so that other transactions run no query.
CASE WHEN (pg_catalog.pg_stat_get_xact_tuples_inserted(2619)
    OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2619)) OPERATOR(pg_catalog.>) 0
  THEN multimaster.announce_analyzed() ELSE false END
