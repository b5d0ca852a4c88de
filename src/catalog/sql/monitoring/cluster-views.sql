-- Views of the proxy's status. Before a statement that names one of these views, the proxy stores the status in a
-- setting (session/features/questions.ts). The functions in transactions/outcome.sql work in the same way.

-- @install

CREATE OR REPLACE VIEW multimaster.nodes AS
  SELECT n.id, n.state, n.leads, n.epoch, n.reachable, n.committed, n.lag, n.client
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'nodes') n (
    id integer, state text, leads boolean, epoch bigint, reachable boolean, committed bigint, lag bigint, client text
  );
COMMENT ON VIEW multimaster.nodes IS 'the nodes with data, as this one sees them';

CREATE OR REPLACE VIEW multimaster.transactions AS
  SELECT d.gid, d.origin, d.database, d.state, d.age, d.waits_for FROM multimaster.in_doubt() d;
COMMENT ON VIEW multimaster.transactions IS 'transactions that are neither committed nor rolled back on this node';

CREATE OR REPLACE VIEW multimaster.lease AS
  SELECT (a.lease ->> 'holder')::integer AS holder, t.pid, t.gid, t.state, t.seconds * interval '1 second' AS age
  FROM (SELECT multimaster.answers() -> 'cluster' -> 'lease') a (lease)
  LEFT JOIN LATERAL pg_catalog.jsonb_to_recordset(a.lease -> 'transactions')
    t (pid integer, gid text, state text, seconds float8) ON true;
COMMENT ON VIEW multimaster.lease IS
  'who holds the write lease, and the transactions here that wait for it or have outlasted it';

CREATE OR REPLACE VIEW multimaster.table_waits AS
  SELECT w.pid, w.relation, w."blockingNode" AS blocking_node, w."blockingPid" AS blocking_pid
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'lease' -> 'tableWaits')
    w (pid integer, relation text, "blockingNode" integer, "blockingPid" integer);
COMMENT ON VIEW multimaster.table_waits IS 'the statements here that wait for the users of a table on any node';

CREATE OR REPLACE VIEW multimaster.conflicts AS
  SELECT c."table", c.count, c.last
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'conflicts')
    c (database text, "table" text, count bigint, last timestamptz)
  WHERE c.database = pg_catalog.current_database();
COMMENT ON VIEW multimaster.conflicts
  IS 'conflicts that clients of this node have lost since its proxy was started, by table';

CREATE OR REPLACE VIEW multimaster.events AS
  SELECT e.at, e.kind, e.node, e.reason
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'events')
    e (at timestamptz, kind text, node integer, reason text);
COMMENT ON VIEW multimaster.events IS 'the last changes of members, leaders, and of whether this node takes writes';

CREATE OR REPLACE VIEW multimaster.settings AS
  SELECT s.name, s.value, s.change
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'settings')
    s (name text, value text, change text);
COMMENT ON VIEW multimaster.settings
  IS 'the settings of the proxy of this node, and whether a change requires a reload or a restart';

-- @grants

GRANT SELECT ON multimaster.nodes TO PUBLIC;
GRANT SELECT ON multimaster.transactions TO PUBLIC;
GRANT SELECT ON multimaster.lease TO PUBLIC;
GRANT SELECT ON multimaster.table_waits TO PUBLIC;
GRANT SELECT ON multimaster.conflicts TO PUBLIC;
GRANT SELECT ON multimaster.events TO PUBLIC;
GRANT SELECT ON multimaster.settings TO PUBLIC;
