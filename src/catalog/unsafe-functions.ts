/**
 * Built-in functions that write, have effects outside their transaction, or run a query that is passed to them. A
 * statement that calls any of them is never treated as a plain read. The volatile built-ins that are not listed, such
 * as random(), clock_timestamp() and pg_sleep(), change nothing.
 */
const NAMES = [
  // Sequences.
  ...['nextval', 'setval', 'setval_here', 'setval_internal', 'setval_forward'],
  // Functions that assign a transaction ID or export a snapshot.
  ...['txid_current', 'pg_current_xact_id', 'pg_export_snapshot'],
  // set_config() can change any setting of the session, including those that the proxy relies on.
  ...['set_config'],
  // Notifications, and the large object functions whose names lack the prefix lo_.
  ...['pg_notify', 'pg_notify_here', 'pg_notify_internal', 'pg_notify_forward', 'loread', 'lowrite'],
  // Functions that run a query given as a string or a cursor, or that read a whole table, schema or database.
  ...['query_to_xml', 'query_to_xmlschema', 'query_to_xml_and_xmlschema', 'cursor_to_xml', 'cursor_to_xmlschema'],
  ...['table', 'schema', 'database'].flatMap((source) => [`${source}_to_xml`, `${source}_to_xml_and_xmlschema`]),
  ...['ts_rewrite', 'ts_stat'],
  // Indexes and statistics.
  ...['brin_summarize_new_values', 'brin_summarize_range', 'brin_desummarize_range', 'gin_clean_pending_list'],
  ...['pg_clear_attribute_stats', 'pg_clear_relation_stats', 'pg_restore_attribute_stats', 'pg_restore_relation_stats'],
  ...['pg_clear_extended_stats', 'pg_restore_extended_stats'],
  // Replication slots and origins.
  ...['pg_create_logical_replication_slot', 'pg_create_physical_replication_slot', 'pg_drop_replication_slot'],
  ...['pg_copy_logical_replication_slot', 'pg_copy_physical_replication_slot', 'pg_replication_slot_advance'],
  ...['pg_logical_slot_get_changes', 'pg_logical_slot_get_binary_changes', 'pg_sync_replication_slots'],
  // Functions that affect the whole server or other sessions.
  ...[
    'pg_backup_start',
    'pg_backup_stop',
    'pg_create_restore_point',
    'pg_switch_wal',
    'pg_log_standby_snapshot',
    'pg_promote',
  ],
  ...['pg_wal_replay_pause', 'pg_wal_replay_resume', 'pg_reload_conf', 'pg_rotate_logfile', 'pg_rotate_logfile_old'],
  ...['pg_cancel_backend', 'pg_terminate_backend', 'pg_nextoid', 'pg_stop_making_pinned_objects'],
  ...['pg_import_system_collations', 'pg_extension_config_dump', 'pg_stat_force_next_flush', 'system'],
];

/** Name prefixes of whole families of unsafe functions. */
const PREFIXES = [
  'lo_',
  'pg_advisory_',
  'pg_try_advisory_',
  'pg_logical_emit_message',
  'pg_replication_origin_',
  'pg_stat_reset',
  'binary_upgrade_',
  'dblink',
];
/** Functions that match one of PREFIXES but only read. */
const EXCEPTIONS = new Set([
  ...['lo_get', 'pg_replication_origin_oid', 'pg_replication_origin_progress'],
  ...['pg_replication_origin_session_is_setup', 'pg_replication_origin_session_progress'],
]);

const names: ReadonlySet<string> = new Set(NAMES);

/** Whether a built-in function must not run in a plain read. `name` is unqualified and case-folded. */
export function isUnsafeBuiltin(name: string): boolean {
  if (names.has(name)) return true;
  return !EXCEPTIONS.has(name) && PREFIXES.some((prefix) => name.startsWith(prefix));
}

/** The functions and views that show the position of a sequence. A statement that uses one needs the turn first. */
export const READS_POSITION: ReadonlySet<string> = new Set([
  ...['pg_sequences', 'pg_sequence_last_value', 'pg_get_sequence_data', 'cluster_position', 'dumped_position'],
]);
