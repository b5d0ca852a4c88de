import { closeSync, openSync, readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { Metrics } from '../../../src/admin/metrics.ts';
import { PROTOCOL_VERSION } from '../../../src/commit/core/protocol-version.ts';
import { BUILD } from '../../../src/cluster/build.ts';

async function lines(metrics: Metrics, name: string): Promise<string[]> {
  const text = await metrics.registry.getSingleMetricAsString(name);
  return text.split('\n').filter((line) => !line.startsWith('#') && line !== '');
}

describe('metrics', () => {
  it('have stable names', async () => {
    const names = (await new Metrics().registry.getMetricsAsJSON()).map(({ name }) => name);
    expect(names.sort()).toEqual([
      ...[
        'nodejs_heap_size_used_bytes',
        'pgmm_aborts_total',
        'pgmm_apply_queue_length',
        'pgmm_apply_sessions_busy',
        'pgmm_archive_waiting_files',
        'pgmm_build_info',
        'pgmm_bypassing_transactions_total',
        'pgmm_bytes_total',
        'pgmm_catch_up_entries',
        'pgmm_catch_up_seconds',
        'pgmm_checksum_failures_total',
      ],
      ...[
        'pgmm_client_connections',
        'pgmm_committed_index',
        'pgmm_compared_timestamp_seconds',
        'pgmm_conflicts_total',
        'pgmm_differences',
        'pgmm_event_loop_lag_seconds',
        'pgmm_exclusions_total',
        'pgmm_finding',
        'pgmm_follower_lag_seconds',
        'pgmm_follower_ready',
      ],
      ...[
        'pgmm_group_transactions',
        'pgmm_head_start_rows_total',
        'pgmm_head_starts_total',
        'pgmm_in_doubt_seconds',
        'pgmm_in_doubt_transactions',
        'pgmm_intercepted_statements_total',
        'pgmm_lag_bytes',
        'pgmm_lag_entries',
        'pgmm_lease_events_total',
        'pgmm_lease_held',
        'pgmm_lease_wait_seconds',
        'pgmm_lease_waiting',
        'pgmm_lease_wide_scopes_total',
        'pgmm_log_index',
      ],
      ...[
        'pgmm_log_leader',
        'pgmm_log_term',
        'pgmm_member',
        'pgmm_node_impaired',
        'pgmm_node_latency_seconds',
        'pgmm_peer_messages_total',
        'pgmm_phase_seconds',
        'pgmm_proxy_protocol_refusals_total',
        'pgmm_raft_fsync_seconds',
        'pgmm_reclone_bytes',
        'pgmm_referee_seconds',
        'pgmm_referee_up',
        'pgmm_replay_rows_total',
        'pgmm_retention_wal_bytes',
        'pgmm_sequence_turns_total',
        'pgmm_sequence_unordered_total',
      ],
      ...[
        'pgmm_slot_retained_wal_bytes',
        'pgmm_spool_disk_bytes',
        'pgmm_spool_memory_bytes',
        'pgmm_transactions_total',
        'pgmm_waiting_for_turn',
      ],
      'pgmm_workers',
      'pgmm_workers_lost_total',
      'pgmm_writable',
      'process_cpu_seconds_total',
      'process_max_fds',
      'process_open_fds',
      'process_resident_memory_bytes',
      'process_start_time_seconds',
    ]);
  });

  it('identify the build', async () => {
    const { version } = JSON.parse(readFileSync('package.json', 'utf8')) as { version: string };
    const [line] = await lines(new Metrics(BUILD), 'pgmm_build_info');
    expect(line).toContain(`version="${version}",commit="unknown",protocol="${PROTOCOL_VERSION}"`);
  });

  it('read the descriptors and the processor time at each scrape', async () => {
    const metrics = new Metrics();
    const value = async (name: string) => Number((await lines(metrics, name))[0].split(' ')[1]);
    const before = await value('process_open_fds');
    const files = Array.from({ length: 100 }, () => openSync('package.json', 'r'));
    expect(await value('process_open_fds').finally(() => files.forEach(closeSync))).toBeGreaterThan(before + 50);
    await value('process_cpu_seconds_total');
    const seconds = await value('process_cpu_seconds_total');
    const { user, system } = process.cpuUsage();
    expect(seconds).toBeGreaterThan(0);
    expect(seconds).toBeLessThanOrEqual((user + system) / 1e6);
  });

  it('show series that are still zero', async () => {
    expect(await lines(new Metrics(), 'pgmm_transactions_total')).toContain(
      'pgmm_transactions_total{outcome="unknown"} 0',
    );
  });

  it('count aborts by SQLSTATE, within bounds', async () => {
    const metrics = new Metrics();
    for (let i = 0; i < 1000; i++) metrics.countAbort(String(i).padStart(5, '0'));
    metrics.countAbort('00000');
    const counted = await lines(metrics, 'pgmm_aborts_total');
    expect(counted).toHaveLength(101);
    expect(counted).toContain('pgmm_aborts_total{sqlstate="00000"} 2');
    expect(counted).toContain('pgmm_aborts_total{sqlstate="other"} 900');
  });

  it('add up what was counted', async () => {
    const metrics = new Metrics();
    metrics.transactions.committed.inc(3);
    metrics.conflicts.constraint.inc();
    metrics.phases.vote.observe(0.5);
    metrics.phases.vote.observe(0.25);
    const { transactions, conflicts, phases } = await metrics.totals();
    expect(transactions).toEqual({ committed: 3, aborted: 0, unknown: 0, read_only: 0 });
    expect(conflicts).toMatchObject({ constraint: 1, client_aborted: 0 });
    expect(phases).toMatchObject({ vote: { count: 2, seconds: 0.75 }, total: { count: 0, seconds: 0 } });
  });

  it('follow nodes and slots as they come and go', async () => {
    const metrics = new Metrics();
    metrics.setNode(2, 10, 1, 100);
    metrics.setNode(3, 9, 2, 200);
    metrics.forgetNode(2);
    expect(await lines(metrics, 'pgmm_lag_entries')).toEqual(['pgmm_lag_entries{node="3"} 2']);
    expect(await lines(metrics, 'pgmm_lag_bytes')).toEqual(['pgmm_lag_bytes{node="3"} 200']);
    metrics.setRetainedWal(new Map([['a', 1]]));
    metrics.setRetainedWal(new Map([['b', 2]]));
    expect(await lines(metrics, 'pgmm_slot_retained_wal_bytes')).toEqual(['pgmm_slot_retained_wal_bytes{slot="b"} 2']);
  });

  it('measure the event loop', async () => {
    const metrics = new Metrics();
    metrics.observeEventLoopLag(0);
    metrics.observeEventLoopLag(12);
    const observed = (await lines(metrics, 'pgmm_event_loop_lag_seconds')).find((line) => line.includes('_count'));
    expect(observed).toBe('pgmm_event_loop_lag_seconds_count 2');
  });
});
