# Configuration of pgmm, one file per node. `pgmm check --config FILE` says whether it and the PostgreSQL server beside it fit.
#
# `pgmm reload` applies changes as far as they take no restart, and says which do.
#
# Every setting is listed here. A setting with a value shows its default, except the four marked "required"; a setting
# behind a `#` without a space has no default. A group or setting that is left out has its default. An unknown setting is an error.
#
# Durations: ms, s, min, h (500ms, 1.5s). Sizes: B, kB, MB, GB (1 kB is 1024 bytes). Relative paths start at this file's folder.

# Required. The id of this node: one of those under `nodes`. The only setting that has to differ from node to node.
node: 1

cluster:
  # Required. The cluster's name: up to 32 lower-case letters, digits, _ and -, beginning with a letter. It is part
  # of the name of every prepared transaction and replication slot, so it can't be changed later.
  name: dev
  # Required, or `secret_file`. The secret by which the nodes recognize each other: the same on every node, at least
  # 16 characters. `openssl rand -hex 32` makes a good one. Whoever knows it can write everything on every node.
  secret: change-me-0123456789abcdef
  # The file to read it from instead; a line break at its end is not part of it.
  #secret_file: /etc/pgmm/secret

# Where this node keeps the decision log and spooled transactions: a directory on a disk that survives a power failure, of
# the proxy's own. If it is lost, `pgmm adopt --lost-log` brings the node back, once the others are there (docs/reference/identity.md).
data_dir: /var/lib/pgmm

# Where applications connect, as they would to PostgreSQL.
listen:
  host: 0.0.0.0
  port: 6432
  # Where to have a Unix-domain socket as well, named after `port` as PostgreSQL's is. Without: none.
  #socket_directory: /var/run/postgresql
  # TLS for applications: a PEM file with the certificate chain and one with its private key. Without: no TLS is offered.
  # The optional `ca_file` holds the authorities of client certificates, for `require-certificate` under `access`.
  #tls: { cert_file: server.crt, key_file: server.key, ca_file: clients-ca.crt }

# Where the other nodes connect; see `nodes` for the address they use.
peer_listen:
  host: 0.0.0.0
  port: 6433

# TLS between the nodes (docs/security.md). Without: everything between them travels in clear. The files are read anew
# when they change. All but `mode` is required:
#   mode       `require`, the default, talks to no node without TLS and a certificate that names it. `prefer` uses TLS
#              with each node that has it, and only reports what is wrong with a certificate
#   ca_file    a PEM file with the certificates of the authorities that the nodes' certificates come from
#   cert_file  this node's certificate, for servers and clients, with those that lead to the authority. It must name the node: see `certificate_name`
#   key_file   its private key, without a passphrase
#peer_tls: { mode: require, ca_file: ca.crt, cert_file: node1.crt, key_file: node1.key }

# Status page, metrics and health checks over HTTP. Keep them off public addresses.
admin:
  host: 127.0.0.1
  port: 6434
  # open: anybody may ask. token: other machines need what "pgmm token" prints, except for the health checks.
  access: open
  # manual: a new node is let in by "pgmm nodes add". automatic: by "pgmm join" on the new machine, which shows the
  # cluster's secret; the proxy adds it to this file, and reads the file anew.
  join: manual
  # HTTPS on the same port, which other machines then have to use, except for the health checks: a PEM file with the
  # certificate chain and one with its private key. The files are read anew when they change.
  #tls: { cert_file: server.crt, key_file: server.key }

# The PostgreSQL server beside this proxy.
postgres:
  # A name, an address, or the directory of its Unix-domain socket. The socket is the quickest.
  host: /var/run/postgresql
  port: 5432
  # The superuser for the proxy's own connections. Applications connect with their own roles.
  user: postgres
  # Its password, if pg_hba.conf asks for one. Without: PGPASSWORD or ~/.pgpass.
  #password: secret
  # The file to read it from instead.
  #password_file: /etc/pgmm/password
  # The database for what belongs to no database, such as roles.
  database: postgres
  # TLS for the proxy's own connections to PostgreSQL. Choices: disable, require (encrypted, certificate not checked),
  # verify-full.
  ssl: disable
  # TLS for the connections that carry clients' sessions, with the choices of `ssl`. Without: disable. Where clients use
  # TLS and SCRAM, `listen.tls` needs PostgreSQL's own certificate (docs/security.md).
  #session_ssl: verify-full
  # For verify-full: a PEM file with the authority's certificate. Without: the system's authorities.
  #ssl_ca_file: root.crt

# Which of the server's existing databases are replicated: names, or patterns such as `test_*`. A database created
# through a proxy is always replicated; others can't be reached through it. The first one given by name holds the
# cluster's own records and can't be dropped (docs/reference/databases.md). The same on every node.
databases:
  - postgres

# Required. All nodes, this one included; the same list on every node. `pgmm join` adds one to a cluster that runs (docs/tutorial/three-servers.md).
nodes:
  # A number from 1 to 63, at most `sequences.stride`; never given to another machine later.
  - id: 1
    # Where the other nodes reach this node's `peer_listen`.
    peer: { host: 10.0.0.1, port: 6433 }
    # For `peer_tls`: the DNS name or address that the node's certificate has. Without: the host of `peer`.
    #certificate_name: node1.example.com
    # A node without PostgreSQL that only votes: the third vote for two nodes. It needs no `postgres`, `databases` and `listen`. The
    # same on every node. If its data_dir is lost, the two nodes let it in again by themselves.
    witness: false
    # Where other nodes reach its PostgreSQL, to copy from it and to verify. Without: not needed in operation.
    #postgres: { host: 10.0.0.1, port: 5432 }
    # Where applications reach its `listen`, for the status page and hints. Without: not shown.
    #client: { host: 10.0.0.1, port: 6432 }
  - id: 2
    peer: { host: 10.0.0.2, port: 6433 }
  - id: 3
    peer: { host: 10.0.0.3, port: 6433 }

# For exactly two nodes: a Redis that casts the third vote, so that one node can go on without the other (docs/internals/referee.md). The same on
# both nodes. It holds a few numbers and no data; it must have `appendonly yes` and `appendfsync always`, and be one server: no Sentinel, no
# Cluster, no replica. `referee: redis://host` alone will do; with all its settings, of which only `url` is required:
#   url             redis://[user:password@]host[:port][/database], or rediss:// for TLS
#   password_file   the file to read the password from, instead of having it in the URL
#   ca_file         for rediss://: a PEM file with the authority's certificate. Without: the system's authorities
#   timeout         how long connecting and each command may take: 50ms to 1min. Default 1s. Nothing waits for it while both nodes are there
#   trust_settings  true where Redis does not let its settings be asked for (CONFIG GET, CLIENT LIST) and you have made sure of them. Default false
#referee: { url: 'rediss://pgmm@10.0.0.3:6379/0', password_file: redis-password, ca_file: redis-ca.crt, timeout: 1s, trust_settings: false }

heartbeat:
  # How soon nodes tell each other what is new with them: 10ms to 1min. One with nothing new is heard eight times in each `timeout`.
  interval: 100ms
  # How long a node may be silent before it is excluded: 50ms to 10min, at least three times `interval`. Shorter means a
  # shorter stop when a node dies, and more exclusions of nodes that only paused.
  timeout: 2s

election:
  # How long the decision log may be without a leader before a node stands for election; randomized up to twice this:
  # 50ms to 1min, at least twice `heartbeat.interval`.
  timeout: 500ms

member:
  # How long a member may take to vote on a transaction before it is excluded, so that a hung node stops nobody else: 100ms
  # to 1h. It counts from when the members are asked, which a large transaction has to be read out of the WAL for; and a replay that gets on is waited for.
  vote_timeout: 10s

commit:
  # How long a client waits for a decision that a majority can't be asked about, before it gets 08007 ("unknown") with the
  # transaction's name: 100ms to 1h. Decides nothing by itself. A transaction whose votes have not come by then is given up,
  # and who owes them is excluded: let it be longer than `member.vote_timeout`.
  decision_timeout: 30s
  # In which order this node's PostgreSQL commits what was decided (docs/internals/commit-order.md). Each node may have its own. Choices:
  #   strict   in the order of the log: no reader sees a commit before an earlier one. One fsync after the other
  #   relaxed  several at a time, which share their fsyncs, for slow disks: for a moment a reader may see a later commit and an
  #            earlier one not yet
  order: strict
  # How many commit at a time in the order "relaxed": 2 to 32. Each takes a connection for each database.
  committers: 4

reads:
  # How new what a session reads must be, unless it says otherwise by SET multimaster.read_level or ALTER ROLE … SET (docs/reference/reads.md). Choices:
  #   local    what this node has committed; asks nobody
  #   session  the same, and clients are told after each commit which token shows it on another node
  #   strict   all that was decided when the read began; costs a round trip to the leader, and works on the majority's side only
  level: local
  # How long a read may wait for what it must show, before it fails with 55P03: 10ms to 1h.
  wait_timeout: 10s
  # What a node does with reads while it is no member: cut off from the majority, catching up, or without a leader. Choices:
  #   serve    as ever, from its own PostgreSQL: what it shows may be out of date
  #   refuse   with 57P03 and the reason; connections stay
  outside_cluster: serve

# What advisory locks (pg_advisory_lock and its relatives) exclude. Choices:
#   cluster   sessions on all nodes, as on one server; each lock and each unlock costs a round trip to the log (docs/reference/advisory-locks.md)
#   local     sessions on the same node only, at no cost
# The same on every node. `local` while some proxy is of a version that has no such setting: it stops at the first lock in the log.
advisory_locks: cluster

# Whether PostgreSQL refuses writes and schema changes that don't come through the proxy. Choices:
#   off   they go through, make this node differ from the others, and are logged and counted
#   on    ordinary roles get 25006 with the proxy's address; superusers are not held up. Reads go on. A trigger on every table
# Of this node alone: turn it on on every node. See docs/how-to/guard.md.
guard: off

apply:
  # Connections per database that replay the other nodes' transactions: 1 to 256. They also commit this node's own in
  # parallel, so a slow disk wants more of them: see docs/reference/performance.md.
  sessions: 8
  # Prepared statements kept on each of them: 0 to 100000.
  statement_cache: 200
  # How long a replay may wait before it is asked who blocks it: 1ms to 1min. Shorter finds conflicts sooner and asks more often.
  # While nobody is found in the way, the time grows up to 50ms.
  conflict_check_after: 2ms

# What a node does whose data can't be brought up to date any more: it was away for longer than the others keep history (`retention`), or its
# data is not its own (docs/reference/identity.md). A copy of another node's data directory takes the place of its own (docs/how-to/reclone.md).
reclone:
  # `automatic`: without being asked, when no other node can help. `off`: only on `pgmm reclone`.
  mode: off
  # `physical`: of the data directory, for which data_directory, stop and start are needed, and the same major version of PostgreSQL at the donor.
  # `logical`: of what the databases contain, loaded into the running PostgreSQL; the donor's may be older. `auto`: physical where it is possible.
  method: auto
  # PostgreSQL's data directory. The user that the proxy runs as must be able to write there, and beside it. This and the next two together, or none.
  #data_directory: /var/lib/postgresql/18/main
  # How PostgreSQL is stopped: a command for /bin/sh.
  #stop: pg_ctl stop -w -m fast -D /var/lib/postgresql/18/main
  # How it is started.
  #start: pg_ctl start -w -D /var/lib/postgresql/18/main -l /var/log/postgresql/18.log
  # Where pg_dump and pg_restore are, with which this node gives logical copies to others. Without it: beside PostgreSQL's own programs, or on the PATH.
  #tools_directory: /usr/lib/postgresql/18/bin
  # While a node can't be asked that may still have the history: how long it is waited for: 0s to 24h.
  wait: 1min
  # Bytes per second that the donor reads for the copy: 32kB to 1GB.
  max_rate: 100MB
  # Whether the former data directory, or the former databases, are kept beside the new ones, with the time in their names; and what was in tablespaces, in their locations.
  keep_old: true
  # Where tablespaces go on this node, by name: those of a copy, and those that CREATE TABLESPACE makes. Of a copy, those not listed go where this node has one of
  # that name, or else to the donor's own path.
  #tablespaces: [{ name: fast, location: /srv/fast }]

conflicts:
  # Clients of this node that lost a conflict (40001) and try again take turns, the one that lost first before the others; none waits for longer
  # than this: 0s to 1min. 0s lets all of them try at once, which costs throughput when many want the same rows.
  retry_patience: 2s

spool:
  # Memory for decoded transactions that wait for their replay: 1MB to 1024GB. Beyond it nothing more is decoded until some is free.
  memory: 64MB
  # A transaction larger than this goes to a file in `data_dir`: 1kB to 1GB, at most `memory`.
  inline: 256kB

sequences:
  # Of clusters that were made before sequences were handed out in blocks: 1 to 63, at least the highest number of a node. Sequences count in
  # steps of so many there until all nodes are upgraded (docs/reference/sequences.md). The same on all nodes; it can't be changed later.
  stride: 16

session:
  # Processes that serve clients beside the one that commits (docs/internals/workers.md): auto, or 0 to 64. With 0 one process
  # does both. auto is 0 on up to three cores, else one for every three cores, and 8 at the most.
  workers: auto
  # Client connections, each of which holds one connection to PostgreSQL: 1 to 100000. PostgreSQL's max_connections must be
  # higher by `apply.sessions` per database and about ten, and by six for each database that clients create.
  max_connections: 80
  # Connections that one role may have through this proxy, superusers included. Without: no limit.
  #max_connections_per_user: 20
  # Memory for input of one client that the proxy has not passed on yet. A larger statement or set of parameters ends
  # the session with 54000; COPY data is streamed and may be larger. Without: PostgreSQL's limit of 1GB a message.
  #max_input: 64MB
  # How much of a statement outside a block is kept to run it again, as a write or after a conflict, and after a conflict how much of its answer:
  # 0B to 16MB; 0B never runs it again.
  retry_buffer: 64kB
  # How often an INSERT, UPDATE, DELETE, MERGE or writing SELECT that is a transaction by itself is run again here when it loses a conflict (40001,
  # 40P01), before its client is told: 0 to 1000. So clients that send single statements see no conflicts, as on one server. 0 leaves it to the client:
  # for functions whose work goes beyond their transaction, as that happens in each attempt, or whose NOTICEs are wanted at once, as they wait for up
  # to a second. See docs/reference/isolation.md, "Many clients, few rows".
  statement_retries: 100
  # Parsed statements of up to 8 kB remembered for each database. Ordinary queries are not parsed.
  statement_cache: 5000
  # How long a client may take to log in: 1s to 1h.
  startup_timeout: 60s
  # What becomes of clients for which pg_hba.conf has no line (docs/how-to/client-access.md). Choices:
  #   refuse    as by PostgreSQL
  #   password  they get in with the password that PostgreSQL asks the proxy's connection for
  # Without: refuse, or password where a version made data_dir that did not ask pg_hba.conf about clients.
  #unlisted_clients: refuse

# The proxy's own rules for clients, checked before pg_hba.conf (docs/how-to/client-access.md). The first rule that matches
# decides, and a client that matches none is refused. Without: pg_hba.conf alone decides. Only `action` is required:
#   addresses                 IP addresses or networks. Without: all
#   users                     names of roles, or patterns with `*`. Without: all
#   databases                 names of databases, or patterns with `*`. Without: all
#   action                    allow, require-tls, require-certificate (its common name is the role's name), or reject
#   max_connections_per_user  takes the place of `session.max_connections_per_user` for the clients of this rule
#access: [{ addresses: [10.0.0.0/8], users: [app], databases: [shop], action: allow, max_connections_per_user: 50 }]

raft:
  # Size at which a file of the decision log is closed and the next begun: 64kB to 1GB.
  segment_size: 16MB
  # Entries kept for nodes that are away: 100 to 1000000000. A node that is further behind is copied anew.
  retain_entries: 100000

# What is kept for nodes that are away, so that they can catch up by themselves: whichever of the two is reached first. A node that
# is away for longer has to be copied anew (`pgmm adopt`).
retention:
  # WAL that this node's PostgreSQL keeps for others: 32MB to 1024GB. Leave that much room on its disk.
  wal: 10GB
  # How long a commit is kept for a node that has not committed it: 1min to 720h.
  time: 24h

# TCP keepalive on every connection (clients, PostgreSQL, peers).
keepalive:
  # Silence before the first probe: 1s to 2h.
  idle: 10s
  # Between probes: 1s to 1h.
  interval: 2s
  # Unanswered probes before the connection is given up: 1 to 100.
  count: 3
  # How long sent data may go unacknowledged (TCP_USER_TIMEOUT): 1s to 2h. A client or PostgreSQL that only reads slowly is waited for
  # without limit.
  user_timeout: 16s

log:
  # Choices: trace, debug, info, warn, error, fatal, silent.
  level: info
  # How the log on standard error looks. Choices:
  #   json  one JSON object a line
  #   text  time, level and message, then the details as name=value
  format: json
  # A commit that takes this long is logged with its slowest phase and the node that it waited for.
  slow_commit: 1s

# Traces of commits for OpenTelemetry (docs/how-to/monitoring.md).
telemetry:
  # The full URL at which a collector takes traces by OTLP over HTTP. Without: no traces, and the library is not loaded.
  #endpoint: http://127.0.0.1:4318/v1/traces
  # A file with the value of the Authorization header, such as `Bearer TOKEN`.
  #authorization_file: /etc/pgmm/collector-token
  # One commit in so many is traced. Commits that are logged as slow or failed are traced as well.
  sample_every: 100
