import { expect, it } from 'vitest';
import { STATEMENT_SETTINGS } from '../../../src/catalog/statement-settings.ts';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';

/** Session settings that need not be sent to other nodes with a schema statement, grouped by the reason. */
const STAY: Readonly<Record<string, string>> = {
  'how a query is planned': `constraint_exclusion cursor_tuple_fraction default_statistics_target from_collapse_limit jit join_collapse_limit
    plan_cache_mode recursive_worktable_factor cpu_index_tuple_cost cpu_operator_cost cpu_tuple_cost effective_cache_size jit_above_cost
    jit_inline_above_cost jit_optimize_above_cost min_parallel_index_scan_size min_parallel_table_scan_size parallel_setup_cost parallel_tuple_cost
    random_page_cost seq_page_cost geqo geqo_effort geqo_generations geqo_pool_size geqo_seed geqo_selection_bias geqo_threshold
    enable_async_append enable_bitmapscan enable_distinct_reordering enable_gathermerge enable_group_by_reordering enable_hashagg enable_hashjoin
    enable_incremental_sort enable_indexonlyscan enable_indexscan enable_material enable_memoize enable_mergejoin enable_nestloop enable_parallel_append
    enable_parallel_hash enable_partition_pruning enable_partitionwise_aggregate enable_partitionwise_join enable_presorted_aggregate
    enable_self_join_elimination enable_seqscan enable_sort enable_tidscan force_parallel_mode debug_parallel_query jit_expressions
    jit_tuple_deforming jit_dump_bitcode optimize_bounded_sort enable_eager_aggregate min_eager_agg_group_size`,
  'what it may take of its server': `hash_mem_multiplier logical_decoding_work_mem maintenance_work_mem max_stack_depth temp_buffers
    vacuum_buffer_usage_limit work_mem temp_file_limit temp_tablespaces backend_flush_after effective_io_concurrency io_combine_limit
    maintenance_io_concurrency max_parallel_maintenance_workers max_parallel_workers max_parallel_workers_per_gather parallel_leader_participation
    file_copy_method gin_pending_list_limit gin_fuzzy_search_limit synchronize_seqscans`,
  'how and when VACUUM works': `vacuum_cost_delay vacuum_cost_limit vacuum_cost_page_dirty vacuum_cost_page_hit vacuum_cost_page_miss vacuum_failsafe_age
    vacuum_freeze_min_age vacuum_freeze_table_age vacuum_multixact_failsafe_age vacuum_multixact_freeze_min_age vacuum_multixact_freeze_table_age
    vacuum_max_eager_freeze_failure_rate vacuum_truncate`,
  'the connection, and how long it may wait': `client_connection_check_interval tcp_keepalives_count tcp_keepalives_idle tcp_keepalives_interval tcp_user_timeout
    idle_in_transaction_session_timeout idle_session_timeout lock_timeout statement_timeout transaction_timeout deadlock_timeout wal_sender_timeout
    exit_on_error ssl_renegotiation_limit wal_receiver_timeout wal_sender_shutdown_timeout`,
  'what is logged, counted and said': `compute_query_id log_executor_stats log_parser_stats log_planner_stats log_statement_stats stats_fetch_consistency
    track_activities track_cost_delay_timing track_counts track_functions track_io_timing track_wal_io_timing log_min_duration_sample
    log_min_duration_statement log_min_error_statement log_min_messages log_statement_sample_rate log_transaction_sample_rate debug_pretty_print
    debug_print_parse debug_print_plan debug_print_rewritten log_duration log_error_verbosity log_lock_failures log_lock_waits
    log_parameter_max_length log_parameter_max_length_on_error log_replication_commands log_statement log_temp_files update_process_title
    application_name client_min_messages lc_messages escape_string_warning md5_password_warnings backtrace_functions trace_notify trace_sort
    trace_syncscan trace_lock_oidmin trace_lock_table trace_locks trace_lwlocks trace_userlocks log_btree_build_stats trace_recovery_messages
    debug_print_raw_parse timing_clock_source`,
  'how the WAL is written': `commit_delay commit_siblings synchronous_commit wal_compression wal_init_zero wal_recycle wal_skip_threshold
    wal_consistency_checking`,
  'the transaction, which replay begins as it needs it': `default_transaction_deferrable default_transaction_isolation default_transaction_read_only
    transaction_deferrable transaction_isolation transaction_read_only`,
  'where a server finds its own files': `dynamic_library_path extension_control_path extension_destdir local_preload_libraries session_preload_libraries
    output_plugin_libraries`,
  'triggers, which the session sees to itself': 'session_replication_role event_triggers',
  'the text arrives as UTF-8': 'client_encoding',
  'large objects are not replicated': 'lo_compat_privileges',
  'only refuses, and the origin did not': 'restrict_nonsystem_relation_kind',
  'can only be off': 'default_with_oids',
  'for the repair and the test of one server': `ignore_checksum_failure zero_damaged_pages debug_discard_caches
    debug_logical_replication_streaming logical_replication_mode`,
};

it.each(BOTH_VERSIONS)(
  'every setting of $name is sent with schema statements or has a reason not to be',
  async ({ postgresBin: bin }) => {
    const server = await startPostgres({ bin });
    try {
      const client = await server.connect();
      const { rows } = await client.query<{ name: string }>(
        `SELECT name FROM pg_settings WHERE context IN ('user', 'superuser') AND name NOT LIKE '%.%' ORDER BY name`,
      );
      await client.end();
      const classified = new Set([
        ...STATEMENT_SETTINGS,
        ...Object.values(STAY).flatMap((names) => names.split(/\s+/)),
      ]);
      expect(rows.length).toBeGreaterThan(100);
      expect(rows.map(({ name }) => name).filter((name) => !classified.has(name))).toEqual([]);
    } finally {
      await server.stop();
    }
  },
);
