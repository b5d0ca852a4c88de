# The tests whose output differs through a proxy. `lines` is the most added and removed lines, for each major version
# on which the test differs. The minor versions are 15.20, 18.6 and 19.0.
regress:
  # The proxy's objects are visible.
  opr_sanity: { lines: { 15: 195, 18: 224, 19: 224 }, cause: The catalogs have the proxy's functions. }
  publication:
    {
      lines: { 15: 2282, 18: 2970, 19: 3252 },
      cause: The proxy has a publication and gives each table a replica identity.,
    }
  replica_identity: { lines: { 15: 4, 18: 4, 19: 5 }, cause: REPLICA IDENTITY NOTHING is not kept. }
  event_trigger:
    {
      lines: { 15: 102, 18: 148, 19: 148 },
      cause: The proxy has event triggers. ENABLE ALWAYS and ENABLE REPLICA are not kept.,
    }
  triggers:
    {
      lines: { 15: 217, 18: 217, 19: 229 },
      cause: The guard's triggers appear in pg_trigger. A constraint trigger cannot say ENFORCED.,
    }
  create_view: { lines: { 15: 17, 18: 4, 19: 4 }, cause: As in collate and rowsecurity. }
  rowsecurity: { lines: { 15: 8 }, cause: The guard's triggers keep a rule from turning a table into a view. }
  rules:
    lines: { 15: 52, 18: 122, 19: 143 }
    cause: As in rowsecurity. The proxy also changes the definitions of some system views.
  guc: { lines: { 15: 4, 18: 4, 19: 4 }, cause: The proxy's functions load PL/pgSQL early. }
  portals:
    { lines: { 15: 20, 18: 20, 19: 20 }, cause: pg_cursors shows another query for a cursor WITH HOLD that may write. }
  btree_index: { lines: { 18: 14, 19: 14 }, cause: The proxy's functions enlarge pg_proc. That changes a plan. }
  tidscan: { lines: { 18: 3, 19: 3 }, cause: A query of ctid also takes a predicate lock on a table of the proxy. }

  # A statement is rewritten.
  errors: { lines: { 18: 4, 19: 4 }, cause: An error in a query of whole rows of pg_database has no position. }
  prepare: { lines: { 18: 32, 19: 32 }, cause: pg_prepared_statements lacks the final semicolon. }
  copydml:
    { lines: { 18: 2, 19: 2 }, cause: A rule with INSTEAD NOTIFY has two actions. That changes an error message. }
  with: { lines: { 18: 2, 19: 2 }, cause: As in copydml. }
  create_index: { lines: { 19: 4 }, cause: The context of a job's error names functions with their schemas. }
  transactions: { lines: { 19: 2 }, cause: COMMIT AND CHAIN keeps the READ ONLY of a subtransaction. }
  stats_rewrite: { lines: { 19: 2 }, cause: Another backend ends a prepared transaction and counts its rows. }

  # Unlogged and temporary objects differ.
  create_table: { lines: { 15: 22, 18: 28, 19: 28 }, cause: Unlogged tables are created as logged ones. }
  identity: { lines: { 15: 18, 18: 18, 19: 18 }, cause: As in create_table. }
  alter_table:
    lines: { 15: 202, 18: 202, 19: 202 }
    cause: As in create_table. pg_locks shows the proxy's locks. A type cannot use a temporary one.
  temp:
    {
      lines: { 15: 1, 18: 13, 19: 13 },
      cause: Temporary tables use shared buffers. Their transactions can be prepared.,
    }
  stats: { lines: { 18: 4, 19: 4 }, cause: Temporary tables use shared buffers. }
  reloptions: { lines: { 18: 12, 19: 12 }, cause: Temporary tables have autovacuum_enabled = off. }
  box:
    {
      lines: { 18: 120, 19: 120 },
      cause: As in reloptions. CREATE INDEX then records no statistics. That changes plans.,
    }
  groupingsets: { lines: { 18: 10, 19: 10 }, cause: As in box. }
  aggregates: { lines: { 19: 26 }, cause: A query of temporary tables can get a parallel plan. }
  returning: { lines: { 18: 34, 19: 34 }, cause: As in box. }
  sequence:
    lines: { 15: 24, 18: 18, 19: 18 }
    cause: >-
      Sequences stay logged. A read-only transaction cannot advance a temporary sequence. After a change of its bounds,
      an unused sequence has a last_value.

  # The cluster assigns type OIDs.
  create_type:
    { lines: { 15: 10, 18: 6, 19: 10 }, cause: A type whose shell is from an earlier transaction gets a warning. }
  sqljson: { lines: { 18: 3, 19: 3 }, cause: As in create_type. }
  alter_column_type: { lines: { 19: 3 }, cause: A table whose partition key is its whole row gets that warning too. }
  collate: { lines: { 15: 4, 18: 4, 19: 4 }, cause: A message lists objects in another order. }
  collate.icu.utf8: { lines: { 15: 4, 18: 4, 19: 4 }, cause: As in collate. }
  dependency: { lines: { 15: 6, 18: 4, 19: 4 }, cause: As in collate. }
  object_address: { lines: { 15: 6, 18: 6, 19: 10 }, cause: As in collate. A publication cannot have EXCEPT. }
  stats_import: { lines: { 18: 6, 19: 18 }, cause: As in collate. }
  stats_ext: { lines: { 15: 2, 18: 2, 19: 2 }, cause: As in collate. }

  # A statement is refused.
  txid: { lines: { 15: 96, 18: 96, 19: 96 }, cause: The proxy refuses to compare stored snapshots. }
  xid: { lines: { 15: 96, 18: 96, 19: 96 }, cause: As in txid. }
  matview:
    {
      lines: { 15: 13, 18: 13, 19: 13 },
      cause: The other nodes get no rows from EXPLAIN ANALYZE CREATE MATERIALIZED VIEW.,
    }
  encoding:
    { lines: { 15: 115, 18: 115, 19: 115 }, cause: Invalidly encoded text from a C function cannot be replayed. }
  fast_default: { lines: { 18: 85, 19: 87 }, cause: A column of type oid cannot store the OID of a table. }
  generated_virtual:
    { lines: { 18: 65, 19: 74 }, cause: A table with a virtual column needs a key for UPDATE and DELETE. }
  event_trigger_login: { lines: { 18: 12, 19: 12 }, cause: Event triggers on login are not supported. }
  database: { lines: { 19: 2 }, cause: A database cannot be renamed in a transaction block. }
  cluster: { lines: { 19: 54 }, cause: REPACK is not supported. }
  subscription: { lines: { 19: 72 }, cause: A subscription needs a superuser and cannot use a foreign server. }
  foreign_data: { lines: { 19: 5 }, cause: As in subscription. }
  foreign_key: { lines: { 15: 9, 19: 21 }, cause: A cast function relies on the client's search_path. }
  rowtypes: { lines: { 15: 50, 19: 50 }, cause: Values of a row type are written while it changes. }
  rowtypes_alter:
    { lines: { 15: 43, 19: 43 }, cause: As in rowtypes. A cursor WITH HOLD fails on a domain over a row type. }
  attribute_version: { lines: { 15: 137, 19: 143 }, cause: As in rowtypes. A function writes to a catalog. }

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
  cluster-toast-value-reuse: *unseen
  drop-owned-grant: *unseen
  stats: { cause: Its setup stores the OID of a table in a column of type oid. }

  insert-conflict-specconflict:
    { lines: { 15: 68, 18: 68, 19: 68 }, cause: A statement's notices arrive after its wait instead of before it. }
  eval-plan-qual: { lines: { 15: 0, 18: 0, 19: 0 }, varies: true, cause: Notices can arrive late here too. }
  eval-plan-qual-trigger: { lines: { 15: 0, 18: 0, 19: 0 }, varies: true, cause: As in eval-plan-qual. }
  temp-schema-cleanup:
    { lines: { 15: 15, 18: 10, 19: 10 }, cause: The key of an advisory lock cannot be derived from an OID. }
  nowait-5: { lines: { 15: 6, 18: 6, 19: 6 }, cause: PREPARE cannot take advisory locks. }
  alter-domain-validate: { lines: { 19: 6 }, cause: The other nodes check a constraint that is newer than the INSERT. }
  horizons: { lines: { 15: 6, 18: 6, 19: 6 }, cause: Dead rows are removed later. }
