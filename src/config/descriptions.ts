/**
 * The description of every setting and group of settings, in Markdown, for the generated page
 * docs/reference/configuration.md.
 *
 * - Do not state the range or the default. The generator adds them, and whether a change needs a restart.
 * - The path of a manual page becomes a link.
 * - `host` and `port` need no entry, because the description of their group covers them.
 */
export const DESCRIPTIONS: Readonly<Record<string, string>> = {
  node: 'The id of this node in `nodes`.',

  cluster: 'One of `secret` and `secret_file` is required.',
  'cluster.name': 'It cannot be changed later.',
  'cluster.supersedes': 'Former names of the cluster, whose nodes are fenced. `pgmm force-quorum` sets it.',
  'cluster.secret':
    'Authenticates the nodes to each other. Anyone who knows it can write to every node. See ' +
    'docs/how-to/secrets.md.',
  'cluster.secret_file': 'Contains the secret.',

  data_dir:
    "The proxy's own directory for the decision log and spooled transactions. It must survive a power failure. " +
    'If it is lost, see docs/how-to/reclone.md.',

  listen: 'Where applications connect.',
  'listen.socket_directory': 'Where to create a Unix-domain socket, which is named after `port`.',
  'listen.proxy_protocol_from':
    'The load balancers that must send a PROXY protocol header. See docs/how-to/client-access.md.',
  'listen.tls.cert_file': 'The certificate chain, in PEM format. Without `listen.tls` the proxy offers no TLS.',
  'listen.tls.key_file': 'The private key.',
  'listen.tls.ca_file': 'The authorities of client certificates, for `require-certificate` in `access`.',

  peer_listen: 'Where the other nodes connect.',

  peer_tls: 'Certificates for the links between the nodes. See docs/security.md.',
  'peer_tls.mode':
    '`require` refuses a node without a valid certificate. `prefer` uses certificates where both nodes have one, ' +
    'and only reports their problems.',
  'peer_tls.ca_file': "The authorities that issue the nodes' certificates.",
  'peer_tls.cert_file': "This node's certificate chain, valid for both server and client use.",
  'peer_tls.key_file': 'The private key, without a passphrase.',

  admin: 'The HTTP port for the status page, metrics and health checks. See docs/how-to/monitoring.md.',
  'admin.access':
    'What other machines can read without the output of `pgmm token`: with `token`, only health checks; with ' +
    '`metrics`, also `/metrics`; with `open`, everything.',
  'admin.join': 'Whether `pgmm join` and `pgmm nodes` on other machines can change `nodes` in this file.',
  'admin.tls.cert_file': 'The certificate chain. Other machines must then use HTTPS, except for health checks.',
  'admin.tls.key_file': 'The private key.',

  postgres: "This node's PostgreSQL server. A Unix-domain socket is fastest.",
  'postgres.user': "The superuser for the proxy's own connections.",
  'postgres.password': 'Its password. If none is set, `PGPASSWORD` or `~/.pgpass` applies.',
  'postgres.password_file': 'Contains the password. See docs/how-to/secrets.md.',
  'postgres.database': 'The database for work on shared objects, such as roles.',
  'postgres.ssl': "TLS for the proxy's own connections. `require` does not verify the certificate.",
  'postgres.session_host': 'Where client sessions connect instead of `postgres.host`, whose socket may require `peer`.',
  'postgres.session_ssl': 'TLS for client sessions, which is off if not set.',
  'postgres.allow_untested_version':
    'Lets a server of an untested major version become a node. See docs/reference/support.md.',
  'postgres.ssl_ca_file': "The authority for `verify-full`, instead of the system's authorities.",

  databases: 'The existing databases to replicate. See docs/reference/databases.md.',

  nodes: 'All nodes, including this one. Must be the same on all nodes. See docs/how-to/nodes.md.',
  'nodes[].id': 'At most `sequences.stride`. Do not reuse the id of a removed node.',
  'nodes[].peer': "Where the other nodes reach this node's `peer_listen`.",
  'nodes[].certificate_name': "The name in the node's certificate, if it is not the host of `peer`.",
  'nodes[].witness': 'A witness has no PostgreSQL server and only votes.',
  'nodes[].follower': 'A follower serves reads, and has no vote. See docs/reference/followers.md.',
  'nodes[].postgres': "Where commands reach the node's server while its proxy cannot serve them.",
  'nodes[].client': "Where applications and routers reach the node's `listen`.",

  referee:
    'A Redis server that casts the third vote for two nodes. `referee: URL` is short for `url` alone. See ' +
    'docs/how-to/two-nodes.md.',
  'referee.url': 'The server.',
  'referee.password_file': 'Contains the password, instead of the URL.',
  'referee.ca_file': "The authority for `rediss://`, instead of the system's authorities.",
  'referee.timeout': 'The limit for connecting and for each command.',
  'referee.trust_settings': 'Accepts a server that denies `CONFIG GET` or `CLIENT LIST`. Verify its settings yourself.',

  'heartbeat.interval': 'How soon a node reports a change.',
  'heartbeat.timeout':
    'The longest stall after which a node is still a member, and so the pause after a machine fails. At least ' +
    'three times `interval`.',

  'election.timeout':
    'How long a node waits for a leader before it starts an election, randomized up to twice this value. At least ' +
    'twice `heartbeat.interval`.',

  'election.follow_writer':
    'How long one node must have 90% of the commits before it becomes the leader and the lease holder, which saves ' +
    'it round trips. 0s disables this.',
  'member.vote_timeout':
    'How long a member can take to vote on a decoded transaction before it is excluded. A replay that makes ' +
    'progress is waited for.',
  'member.exclude_impaired':
    'Whether a node that is slow, or lacks a link to a member, is excluded. See docs/reference/failures.md.',
  'member.exclude_early':
    'Whether a silent node is excluded after three eighths of `heartbeat.timeout` if commits wait for it. Needs ' +
    '`exclude_impaired`. See docs/reference/failures.md.',
  'member.slow_threshold':
    'How long a flush, an empty query or a network round trip can take before a node can count as slow. It must ' +
    'also take five times as long as on the other nodes.',

  'commit.decision_timeout':
    'How long COMMIT waits for a decision before it fails with 08007. Keep this above `member.vote_timeout`.',
  'commit.visible':
    'Where a transaction is committed when COMMIT returns, with `synchronous_commit = on`: on every member, or on ' +
    "the client's node. See docs/reference/reads.md.",
  'commit.order':
    '`strict` commits in log order, and `relaxed` several transactions at once. See docs/how-to/tuning.md.',
  'commit.committers': 'The number of parallel commits with `relaxed`. Each takes one connection per database.',

  'reads.level': 'The default of `multimaster.read_level`. See docs/reference/reads.md.',
  'reads.wait_timeout': 'How long a read waits for this node to catch up before it fails with 55P03.',
  'reads.outside_cluster':
    'Whether this node answers reads from possibly outdated data while it is cut off, excluded or catching up. ' +
    'See docs/reference/reads.md.',

  'follower.max_lag': 'A follower whose data may be older than this is not ready, and `reads.outside_cluster` applies.',
  'follower.max_replay_delay': 'How long a follower waits for the readers that block a commit.',

  advisory_locks:
    'Whether advisory locks apply across all nodes, or each node has its own, at no cost. See ' +
    'docs/reference/advisory-locks.md.',

  guard: "Whether this node's server refuses writes that bypass the proxy. See docs/how-to/guard.md.",

  type_oids: 'Whether a new type gets the same OID on all nodes. See docs/reference/type-oids.md.',

  'comparison.share':
    'Percentage of the time in which this node compares its data with that of the other members, which read as much ' +
    'for it. 0 turns the comparison off. See docs/how-to/monitoring.md.',
  'comparison.interval': 'Pause before each pass over all databases.',

  'apply.sessions': "Connections per database that replay other nodes' transactions. See docs/how-to/tuning.md.",
  'apply.statement_cache': 'Prepared statements kept on each of these connections.',
  'apply.conflict_check_after': 'How long a replay waits before the proxy first checks what blocks it.',

  'lease.enabled':
    'The default of `multimaster.write_lease`: whether transactions wait for other nodes instead of failing. See ' +
    'docs/reference/isolation.md.',
  'lease.slice':
    'How long a node may start transactions on rows for which another node waits. A longer time raises throughput ' +
    'and latency.',
  'lease.patience':
    'How long an idle transaction delays those of other nodes that may want its rows, before these nodes take its ' +
    'actual locks. See docs/internals/lease.md.',

  'conflicts.retry_patience':
    'Without the lease, clients that lost a conflict retry one at a time, and wait at most this long. `0s` lets all ' +
    'retry at once, which lowers throughput on contended rows.',

  'spool.memory': 'Memory for decoded transactions that await replay. Decoding pauses while it is full.',
  'spool.inline': 'Larger transactions go to a file in `data_dir`. At most `memory`.',

  'sequences.ordered': 'Whether the values of sequences ascend across nodes. See docs/reference/sequences.md.',
  'sequences.strict':
    'The databases, and the sequences as `database.schema.sequence`, that stay in order while a node has release ' +
    '0.10.',
  'sequences.stride': 'The highest node id allowed. It cannot be changed later.',

  'session.workers': 'Processes that run client sessions. See docs/how-to/tuning.md.',
  'session.max_connections':
    "Client connections, beside the reserved ones. `pgmm check` computes what PostgreSQL's limits must be for " +
    'them.',
  'session.max_connections_per_user': 'The same limit for each role, including superusers.',
  'session.max_input':
    'Unprocessed input of one client, such as one statement, except COPY data. More ends the session with 54000.',
  'session.retry_buffer':
    'How much of a statement and its result the proxy buffers to run it again, as a write or after a conflict. `0B` ' +
    'disables that.',
  'session.statement_retries':
    'How often the proxy runs a statement again after a conflict. With 0, it also never delays notices. See ' +
    'docs/reference/isolation.md.',
  'session.statement_cache': 'Parsed statements of up to 8 kB kept per database. Ordinary queries are not parsed.',
  'session.startup_timeout': 'How long a client can take to log in.',
  'session.drain_delay': 'How long a draining node accepts new clients, so that load balancers can notice the drain.',
  'session.drain_timeout': 'How long pools then get to close their connections. See docs/reference/connections.md.',
  'session.readmission_timeout':
    'How long a statement waits for this node to rejoin the cluster. With `off`, it fails at once with 57P03, and ' +
    'the session stays.',
  'session.wal_audit':
    'Which commits are checked against their WAL, and fail if the other nodes would miss a change. `auto` checks ' +
    'schema changes, calls of functions and the like. The default is `PGMM_WAL_AUDIT`, or else `auto`.',
  'session.stored_transaction_ids':
    'What happens to a statement that stores a snapshot, or compares transaction IDs by order. See ' +
    'docs/how-to/outbox.md.',
  'session.unlisted_clients':
    'With `password`, a client that matches no line of `pg_hba.conf` can log in with the password that the ' +
    "proxy's line requires.",

  access:
    'Rules that the proxy checks before `pg_hba.conf`. The first match decides, and a client without a match is ' +
    'refused. An omitted condition matches all clients. See docs/how-to/client-access.md.',
  'access[].addresses': 'Client addresses, or `all`.',
  'access[].users': 'Roles, or `all`.',
  'access[].databases': 'Databases, or `all`.',
  'access[].action': 'What the rule requires of the client.',
  'access[].max_connections_per_user': 'Overrides `session.max_connections_per_user`.',

  'raft.segment_size': 'The size of each file of the decision log.',
  'raft.retain_entries':
    'Log entries kept for `multimaster.outcome()`, and for absent nodes, which get older ones from the history ' +
    'within `retention`.',

  retention: 'History kept for absent nodes, up to whichever limit is reached first.',
  'retention.wal': "WAL that this node's server keeps. Leave this much room on its disk.",
  'retention.time': 'How long a commit is kept, in the running time of the proxy.',

  reclone: "How this node's data is replaced with a copy. See docs/how-to/reclone.md.",
  'reclone.mode': 'With `automatic`, the proxy takes a copy when it cannot catch up. With `off`, only on request.',
  'reclone.method': '`auto` takes a physical copy where possible, and a logical copy otherwise.',
  'reclone.data_directory':
    "For physical copies. The proxy's user must be able to write to it and to its parent. Set it together with " +
    '`stop` and `start`.',
  'reclone.stop': 'Stops PostgreSQL. It runs in `/bin/sh`.',
  'reclone.start': 'Starts PostgreSQL.',
  'reclone.tools_directory': "For giving logical copies. If not set, the server's directory and `PATH` are searched.",
  'reclone.wait': 'How long to wait for an unreachable node that may still have the history.',
  'reclone.max_rate': 'Bytes per second that the donor reads.',
  'reclone.keep_old': 'Keeps the replaced data directory, tablespaces or databases under a new name.',
  'reclone.trust_roles':
    "Lets a logical copy run ordinary roles' functions as a superuser on this node, instead of being refused.",
  'reclone.tablespaces[].name': 'A tablespace, from a copy or from CREATE TABLESPACE.',
  'reclone.tablespaces[].location': 'Its location on this node.',

  keepalive: 'TCP keepalive for connections to clients, PostgreSQL and other nodes.',
  'keepalive.idle': 'Idle time before the first probe.',
  'keepalive.interval': 'Time between probes.',
  'keepalive.count': 'Unanswered probes before the connection is closed.',
  'keepalive.user_timeout': 'How long sent data can stay unacknowledged. It does not apply to a slow reader.',

  'log.level': 'The lowest level that is written to standard error.',
  'log.format': '`json` writes one object per line. `text` writes time, level, message and name=value pairs.',
  'log.slow_commit': 'A commit that takes this long is logged with its slowest phase.',

  'telemetry.endpoint': 'Where to send OpenTelemetry traces of commits, by OTLP over HTTP.',
  'telemetry.authorization_file': 'Contains the value of the Authorization header, such as `Bearer TOKEN`.',
  'telemetry.sample_every': 'One commit in this many is traced, as is every commit logged as slow or failed.',
};
