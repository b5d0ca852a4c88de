# The tests of PostgreSQL 15.20 whose output differs through a proxy. `lines` is the most added and removed lines.
regress:
  # The proxy's objects are visible.
  opr_sanity: { lines: 195, cause: The catalogs have the proxy's functions. }
  publication: { lines: 2282, cause: The proxy has a publication and gives each table a replica identity. }
  replica_identity: { lines: 4, cause: REPLICA IDENTITY NOTHING is not kept. }
  event_trigger: { lines: 102, cause: The proxy has event triggers. ENABLE ALWAYS and ENABLE REPLICA are not kept. }
  triggers: { lines: 217, cause: The guard's triggers appear in pg_trigger. }
  create_view: { lines: 17, cause: The guard's triggers keep a rule from turning a table into a view. }
  rowsecurity: { lines: 8, cause: As in create_view. }
  rules: { lines: 52, cause: As in create_view. The proxy also changes the definitions of some system views. }
  guc: { lines: 4, cause: The proxy's functions load PL/pgSQL early. }
  portals: { lines: 20, cause: pg_cursors shows another query for a cursor WITH HOLD that may write. }

  # Unlogged and temporary objects differ.
  create_table: { lines: 22, cause: Unlogged tables are created as logged ones. }
  identity: { lines: 18, cause: As in create_table. }
  alter_table:
    { lines: 202, cause: As in create_table. pg_locks shows the proxy's locks. A type cannot use a temporary one. }
  temp: { lines: 1, cause: A transaction that has used the temporary schema can be prepared. }
  sequence:
    lines: 24
    cause: >-
      Sequences stay logged. A read-only transaction cannot advance a temporary sequence. After a change of its bounds,
      an unused sequence has a last_value.

  # The cluster assigns type OIDs.
  create_type: { lines: 10, cause: A type whose shell is from an earlier transaction gets a warning. }
  collate: { lines: 4, cause: A message lists objects in another order. }
  collate.icu.utf8: { lines: 4, cause: As in collate. }
  dependency: { lines: 6, cause: As in collate. }
  object_address: { lines: 6, cause: As in collate. }
  stats_ext: { lines: 2, cause: As in collate. }

  # A statement is refused.
  txid: { lines: 96, cause: The proxy refuses to compare stored snapshots. }
  xid: { lines: 96, cause: As in txid. }
  matview: { lines: 13, cause: The other nodes get no rows from EXPLAIN ANALYZE CREATE MATERIALIZED VIEW. }
  encoding: { lines: 115, cause: Invalidly encoded text from a C function cannot be replayed. }
  foreign_key: { lines: 9, cause: A cast function relies on the client's search_path. }
  rowtypes: { lines: 50, cause: Values of a row type are written while it changes. }
  rowtypes_alter: { lines: 43, cause: As in rowtypes. A cursor WITH HOLD fails on a domain over a row type. }
  attribute_version: { lines: 137, cause: As in rowtypes. A function writes to a catalog. }

isolation:
  # These have no `lines`, and run only if they are named.
  detach-partition-concurrently-1: { cause: A job waits on another backend than the one that the tester watches. }
  detach-partition-concurrently-2: { cause: A job waits on another backend than the one that the tester watches. }
  detach-partition-concurrently-3: { cause: A job waits on another backend than the one that the tester watches. }
  detach-partition-concurrently-4: { cause: A job waits on another backend than the one that the tester watches. }
  drop-index-concurrently-1: { cause: A job waits on another backend than the one that the tester watches. }
  multiple-cic: { cause: A job waits on another backend than the one that the tester watches. }
  prepared-transactions-cic: { cause: A job waits on another backend than the one that the tester watches. }
  reindex-concurrently-toast: { cause: A job waits on another backend than the one that the tester watches. }
  reindex-concurrently: { cause: A job waits on another backend than the one that the tester watches. }
  reindex-schema: { cause: A job waits on another backend than the one that the tester watches. }
  deadlock-parallel: { cause: It hangs when parallel workers wait for advisory locks in a cycle. }
  cluster-conflict: &unseen { cause: A statement waits where the tester does not see it blocked. }
  cluster-conflict-partition: *unseen
  partition-drop-index-locking: *unseen
  ddl-dependency-locking: *unseen
  type-ddl-locking: *unseen
  tablespace-dependency-locking: *unseen

  insert-conflict-specconflict: { lines: 68, cause: A statement's notices arrive after its wait instead of before it. }
  eval-plan-qual: { lines: 0, varies: true, cause: Notices can arrive late here too. }
  eval-plan-qual-trigger: { lines: 0, varies: true, cause: As in eval-plan-qual. }
  temp-schema-cleanup: { lines: 15, cause: The key of an advisory lock cannot be derived from an OID. }
  nowait-5: { lines: 6, cause: PREPARE cannot take advisory locks. }
  stats:
    lines: 30
    cause: >-
      A session's own counts lack rows that another backend has committed for it. That backend also reports the pages of
      the notification queue later, which can affect up to 11 checks.
  horizons: { lines: 6, cause: Dead rows are removed later. }
