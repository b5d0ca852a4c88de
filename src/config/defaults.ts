/** The default of every optional setting, written as in the configuration file. The comments explain each choice. */
export const DEFAULTS = {
  /** Debian packages keep the state of a service under /var/lib. */
  data_dir: '/var/lib/pgmm',
  /** 6432 is the customary port of a connection pooler in front of PostgreSQL's 5432. */
  listen: { host: '0.0.0.0', port: 6432 },
  /** Peers connect from other machines, so the loopback interface would not do. */
  peer_listen: { host: '0.0.0.0', port: 6433 },
  /** An operator who configures certificates expects them to be enforced. */
  peer_tls: { mode: 'require' },
  /**
   * - `host`: metrics need no token by default, so the port listens only on the loopback interface.
   * - `access`: an operator who opens the port does so for Prometheus and load balancers. The status shows more.
   * - `join`: the request is signed with the cluster's secret, which gives full access anyway.
   */
  admin: { host: '127.0.0.1', port: 6434, access: 'metrics', join: 'automatic' },
  /** A Unix-domain socket saves about 2 µs of system time per statement compared with TCP. */
  postgres: { host: '/var/run/postgresql', port: 5432, user: 'postgres', database: 'postgres', ssl: 'disable' },
  databases: ['postgres'],
  nodes: { witness: false, follower: false },
  /**
   * A longer timeout would not help. If both nodes are up, no commit waits for the referee. If only one is up, it steps
   * down as leader as soon as the referee has been silent for an election timeout.
   */
  referee: { timeout: '1s', trust_settings: false },
  /** The timeout is twenty intervals, so that a pause for garbage collection does not get a node excluded. */
  heartbeat: { interval: '100ms', timeout: '2s' },
  /** The timeout is five heartbeat intervals. A new leader is usually elected within a second. */
  election: { timeout: '500ms', follow_writer: '5s' },
  /** The timeout is long enough to replay a large transaction, and short enough to exclude a hung node in seconds. */
  member: { vote_timeout: '10s', exclude_impaired: true, exclude_early: false, slow_threshold: '50ms' },
  /**
   * - `order`: with `strict`, no reader on any node sees commits out of order.
   * - `committers`: applies only to `relaxed` order. Concurrent commits share fsyncs, but more than four gain little.
   */
  commit: { decision_timeout: '30s', visible: 'everywhere', order: 'strict', committers: 4 },
  /**
   * - `level`: fast local reads are the reason to have a copy of the data on every node.
   * - `wait_timeout`: equals `member.vote_timeout`, after which a slow member is excluded.
   * - `outside_cluster`: an application cannot tell old data from current data, and may act on it.
   */
  reads: { level: 'local', wait_timeout: '10s', outside_cluster: 'refuse' },
  /**
   * - `max_replay_delay`: equals the default of PostgreSQL's `max_standby_streaming_delay`.
   * - `max_lag`: longer than that, so that one report does not make the follower refuse other readers.
   */
  follower: { max_lag: '1min', max_replay_delay: '30s' },
  /** Cluster-wide advisory locks behave as on a single server, and cost nothing unless an application uses them. */
  advisory_locks: 'cluster',
  /** A write that bypasses the proxy reaches only one node. */
  guard: 'on',
  type_oids: 'cluster',
  /**
   * `share` is the percentage of one CPU that is spent on comparing the nodes' data. At 1%, about a hundred million
   * rows are compared per day.
   */
  comparison: { share: 1, interval: '30min' },
  /**
   * - `sessions`: concurrent replays share fsyncs, but more than eight gain little.
   * - `statement_cache`: each apply session prepares one statement per table and kind of change.
   * - `conflict_check_after`: most replays take less than 2 ms unless they are blocked.
   */
  apply: { sessions: 8, statement_cache: 200, conflict_check_after: '2ms' },
  /**
   * - `slice`: how long a node may keep starting transactions on rows that another node waits for. Each switch to
   *   another node costs about as much time as one commit.
   * - `patience`: how long an idle transaction may delay other nodes. Most application transactions take less than a
   *   second, even under load.
   */
  lease: { enabled: true, slice: '40ms', patience: '1s' },
  /**
   * Clients that lost a conflict retry one at a time, and `retry_patience` limits their wait in that queue. The wait
   * rarely exceeds 100 ms, unless a client ahead in the queue is idle.
   */
  conflicts: { retry_patience: '2s' },
  spool: { memory: '64MB', inline: '256kB' },
  /**
   * `stride` is the highest node ID allowed. With 16, the cluster can grow to sixteen nodes without altering any
   * sequence, and each node still gets 2,047 values of a smallint sequence.
   */
  sequences: { ordered: true, stride: 16 },
  /**
   * - `max_connections`: PostgreSQL's default of 100, minus three reserved connections, eight apply sessions and the
   *   proxy's other connections.
   * - `startup_timeout`: the default of PostgreSQL's authentication_timeout.
   * - `drain_delay`: a load balancer that checks every second needs two or three checks to notice a change.
   * - `drain_timeout`: outlasts HikariCP's shortest connection lifetime, 30 s, and ends before systemd's stop timeout,
   *   90 s.
   * - `readmission_timeout`: a node that has stalled briefly rejoins within seconds.
   * - `stored_transaction_ids`: a reader that compares the IDs of different nodes skips rows without an error.
   * - `unlisted_clients`: PostgreSQL refuses them too.
   */
  session: {
    workers: 'auto',
    max_connections: 80,
    retry_buffer: '64kB',
    statement_retries: 100,
    statement_cache: 5000,
    startup_timeout: '60s',
    drain_delay: '5s',
    drain_timeout: '60s',
    readmission_timeout: '5s',
    stored_transaction_ids: 'refuse',
    unlisted_clients: 'refuse',
  },
  /** A log segment is as large as a WAL segment of PostgreSQL. The entries of 100,000 commits take a few megabytes. */
  raft: { segment_size: '16MB', retain_entries: 100_000 },
  /** The history kept for an absent node. These limits cover a busy day on many systems without filling the disk. */
  retention: { wal: '10GB', time: '24h' },
  /**
   * - `mode`: replacing a node's data is the operator's decision.
   * - `method`: a physical copy is preferred where possible, because it is faster and identical byte for byte.
   * - `max_rate`: about the speed of a fast network, which a donor's disk can deliver on top of its normal load.
   */
  reclone: { mode: 'off', method: 'auto', wait: '1min', max_rate: '100MB', keep_old: true, trust_roles: false },
  /** These values detect a dead machine in about 16 s. Most operating systems take two hours by default. */
  keepalive: { idle: '10s', interval: '2s', count: 3, user_timeout: '16s' },
  /** A commit normally takes milliseconds. If it takes a second, the operator should learn what it waited for. */
  log: { level: 'info', format: 'json', slow_commit: '1s' },
  /** A trace has six spans. Tracing one commit in a hundred keeps the overhead small compared with the commits. */
  telemetry: { sample_every: 100 },
} as const;
