-- Views of the proxy's status. Before a statement that names one of these views, the proxy stores the status in a
-- setting (session/features/questions.ts). The functions in transactions/outcome.sql work in the same way.

-- @install

SELECT multimaster.define_view('multimaster.nodes', $view$
  SELECT n.id, n.state, n.leads, n.epoch, n.reachable, n.committed, n.lag, n.client
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'nodes') n (
    id integer, state text, leads boolean, epoch bigint, reachable boolean, committed bigint, lag bigint, client text
  )
$view$);
SELECT multimaster.set_comment('multimaster.nodes', NULL, 'the nodes that can be members, as this one sees them');

SELECT multimaster.define_view('multimaster.followers', $view$
  SELECT f.id, f.reachable, f.ready, f.committed, f.lag, f."lagMs" * interval '1 millisecond' AS lag_time, f.client
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'followers') f (
    id integer, reachable boolean, ready boolean, committed bigint, lag bigint, "lagMs" float8, client text
  )
$view$);
SELECT multimaster.set_comment('multimaster.followers', NULL, 'the followers, as this node sees them');

SELECT multimaster.define_view('multimaster.transactions', $view$
  SELECT d.gid, d.origin, d.database, d.state, d.age, d.waits_for FROM multimaster.in_doubt() d
$view$);
SELECT multimaster.set_comment('multimaster.transactions', NULL,
  'transactions that are neither committed nor rolled back on this node');

SELECT multimaster.define_view('multimaster.lease', $view$
  SELECT (a.lease ->> 'holder')::integer AS holder, t.pid, t.gid, t.state, t.seconds * interval '1 second' AS age
  FROM (SELECT multimaster.answers() -> 'cluster' -> 'lease') a (lease)
  LEFT JOIN LATERAL pg_catalog.jsonb_to_recordset(a.lease -> 'transactions')
    t (pid integer, gid text, state text, seconds float8) ON true
$view$);
SELECT multimaster.set_comment('multimaster.lease', NULL,
  'who holds the write lease, and the transactions here that wait for it or have outlasted it');

SELECT multimaster.define_view('multimaster.table_waits', $view$
  SELECT w.pid, w.relation, w."blockingNode" AS blocking_node, w."blockingPid" AS blocking_pid
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'lease' -> 'tableWaits')
    w (pid integer, relation text, "blockingNode" integer, "blockingPid" integer)
$view$);
SELECT multimaster.set_comment('multimaster.table_waits', NULL,
  'the statements here that wait for the users of a table on any node');

SELECT multimaster.define_view('multimaster.conflicts', $view$
  SELECT c."table", c.count, c.last
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'conflicts')
    c (database text, "table" text, count bigint, last timestamptz)
  WHERE c.database = pg_catalog.current_database()
$view$);
SELECT multimaster.set_comment('multimaster.conflicts', NULL,
  'conflicts that clients of this node have lost since its proxy was started, by table');

SELECT multimaster.define_view('multimaster.events', $view$
  SELECT e.at, e.kind, e.node, e.reason
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'events')
    e (at timestamptz, kind text, node integer, reason text)
$view$);
SELECT multimaster.set_comment('multimaster.events', NULL,
  'the last changes of members, leaders, and of whether this node takes writes');

SELECT multimaster.define_view('multimaster.settings', $view$
  SELECT s.name, s.value, s.change
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'settings')
    s (name text, value text, change text)
$view$);
SELECT multimaster.set_comment('multimaster.settings', NULL,
  'the settings of the proxy of this node, and whether a change requires a reload or a restart');

-- @grants

GRANT SELECT ON multimaster.nodes TO PUBLIC;
GRANT SELECT ON multimaster.followers TO PUBLIC;
GRANT SELECT ON multimaster.transactions TO PUBLIC;
GRANT SELECT ON multimaster.lease TO PUBLIC;
GRANT SELECT ON multimaster.table_waits TO PUBLIC;
GRANT SELECT ON multimaster.conflicts TO PUBLIC;
GRANT SELECT ON multimaster.events TO PUBLIC;
GRANT SELECT ON multimaster.settings TO PUBLIC;
