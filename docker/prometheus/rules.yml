# Alerts for the metrics that pgmm serves. docs/how-to/monitoring.md says what to do about each.
groups:
  - name: pg-multimaster
    rules:
      - alert: PgmmDown
        expr: up{job="pgmm"} == 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: 'pgmm at {{ $labels.instance }} does not answer.' }
      - alert: PgmmCritical
        expr: pgmm_finding{severity="critical"} == 1
        for: 15s
        labels: { severity: critical }
        annotations: { summary: '{{ $labels.instance }} reports {{ $labels.code }}: pgmm status says what to do.' }
      - alert: PgmmWarning
        expr: pgmm_finding{severity="warning"} == 1
        for: 2m
        labels: { severity: warning }
        annotations: { summary: '{{ $labels.instance }} reports {{ $labels.code }}: pgmm status says what to do.' }
      - alert: PgmmArchiveFailing
        expr: pgmm_finding{code="archive-failing"} == 1
        for: 15m
        labels: { severity: critical }
        annotations: { summary: 'The server of {{ $labels.instance }} does not archive its WAL.' }
      - alert: PgmmNoLeader
        expr: sum by (job) (pgmm_log_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations: { summary: 'The decision log has no leader: no node accepts writes.' }
      - alert: PgmmNoWrites
        expr: sum by (job) (pgmm_writable) == 0
        for: 30s
        labels: { severity: critical }
        annotations: { summary: 'No node accepts writes.' }
      # A partitioned node still reports itself as a member, so the alert fires if any node reports its exclusion.
      - alert: PgmmNotMember
        expr: min by (job, node) (pgmm_member) == 0
        for: 5m
        labels: { severity: warning }
        annotations: { summary: 'Node {{ $labels.node }} is not a member of the cluster.' }
      - alert: PgmmRepeatedExclusions
        expr: max by (job, node) (sum without (cause) (increase(pgmm_exclusions_total{cause!="planned"}[15m]))) > 2.5
        labels: { severity: warning }
        annotations: { summary: 'Node {{ $labels.node }} was excluded at least three times in 15 minutes.' }
      - alert: PgmmNodeImpaired
        expr: max by (job, node, resource) (pgmm_node_impaired) == 1
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: 'Node {{ $labels.node }} is impaired ({{ $labels.resource }}): pgmm status has the figures.'
      - alert: PgmmInDoubt
        expr: pgmm_in_doubt_seconds > 60
        for: 1m
        labels: { severity: critical }
        annotations:
          {
            summary: 'A transaction at {{ $labels.instance }} has been in doubt for {{ $value | humanizeDuration }}, and holds its locks.',
          }
      - alert: PgmmRetainedWal
        expr: max by (job, instance) (pgmm_slot_retained_wal_bytes) > 0.8 * max by (job, instance) (pgmm_retention_wal_bytes)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'WAL at {{ $labels.instance }} nears retention.wal, beyond which an absent node needs a reclone.'
      - alert: PgmmLagging
        expr: max by (job, node) (pgmm_lag_entries) > 1000 and max by (job, node) (delta(pgmm_lag_entries[10m])) >= 0
        for: 10m
        labels: { severity: warning }
        annotations: { summary: 'Node {{ $labels.node }} is {{ $value }} log entries behind and is not catching up.' }
      - alert: PgmmFollowerLagging
        expr: max by (job, node) (pgmm_follower_lag_seconds) > 30
        for: 5m
        labels: { severity: warning }
        annotations: { summary: 'Follower {{ $labels.node }} is {{ $value | humanizeDuration }} behind.' }
      - alert: PgmmFollowerNotReady
        expr: max by (job, node) (pgmm_follower_ready) == 0
        for: 5m
        labels: { severity: warning }
        annotations: { summary: 'Follower {{ $labels.node }} is not ready for readers.' }
      - alert: PgmmNodesDiffer
        expr: pgmm_differences > 0
        labels: { severity: critical }
        annotations:
          summary: >-
            Database {{ $labels.database }} at {{ $labels.instance }} differs from that of node {{ $labels.node }}:
            pgmm status names the tables.
      # A database's series starts at 1 with the first bypassing write, which Prometheus does not count as an increase.
      - alert: PgmmBypassed
        expr: >-
          increase(pgmm_bypassing_transactions_total[10m]) > 0
          or (pgmm_bypassing_transactions_total unless pgmm_bypassing_transactions_total offset 10m)
        labels: { severity: warning }
        annotations:
          summary: 'A write has bypassed the proxy at {{ $labels.instance }}: this node now differs from the others.'
