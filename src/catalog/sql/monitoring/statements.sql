-- The view that sums up pg_stat_statements of all nodes (docs/internals/activity.md). Entries are matched by their
-- text, because a query ID depends on OIDs, which differ between the nodes.

-- @install

SELECT multimaster.define_view('multimaster.statements', $view$
  SELECT s.usename, s.datname, pg_catalog.min(s.query) AS query,
    pg_catalog.array_agg(DISTINCT n.node ORDER BY n.node) AS nodes, pg_catalog.sum(s.calls)::bigint AS calls,
    pg_catalog.sum(s.total_exec_time) AS total_exec_time,
    pg_catalog.sum(s.total_exec_time) / nullif(pg_catalog.sum(s.calls), 0) AS mean_exec_time,
    pg_catalog.min(s.min_exec_time) AS min_exec_time, pg_catalog.max(s.max_exec_time) AS max_exec_time,
    pg_catalog.sum(s.total_plan_time) AS total_plan_time, pg_catalog.sum(s.rows)::bigint AS rows,
    pg_catalog.sum(s.shared_blks_hit)::bigint AS shared_blks_hit,
    pg_catalog.sum(s.shared_blks_read)::bigint AS shared_blks_read,
    pg_catalog.sum(s.temp_blks_written)::bigint AS temp_blks_written, pg_catalog.sum(s.wal_bytes) AS wal_bytes
  FROM multimaster.from_nodes('statements', NULL, 0) n, pg_catalog.jsonb_to_record(n.item) s (
    usename name, datname name, digest text, query text, calls bigint, total_exec_time float8, min_exec_time float8,
    max_exec_time float8, total_plan_time float8, rows bigint, shared_blks_hit bigint, shared_blks_read bigint,
    temp_blks_written bigint, wal_bytes numeric)
  GROUP BY s.usename, s.datname, s.digest
$view$);
SELECT multimaster.set_comment('multimaster.statements', NULL, 'pg_stat_statements of all nodes, summed up');

-- @grants

GRANT SELECT ON multimaster.statements TO PUBLIC;
