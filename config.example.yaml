# A configuration to start from, for node 1 of three. "pgmm init" and "pgmm join" write a file like this one.
# "pgmm check --config FILE" validates it. docs/reference/configuration.md describes every setting.

# The id of this node in `nodes`.
node: 1

# The same on all nodes. Replace the secret with the output of "openssl rand -hex 32". Anyone who knows it can write
# to every node, so let only the proxy read this file.
cluster:
  name: app
  secret: CHANGE-ME

# The proxy's own directory. It must survive a power failure.
data_dir: /var/lib/pgmm

# Where applications connect.
listen: { host: 0.0.0.0, port: 6432 }

# How many clients this node accepts; PostgreSQL needs a few more. For pools, see docs/reference/connections.md.
session: { max_connections: 80 }

# Where the other nodes connect. Keep this port behind a firewall.
peer_listen: { host: 0.0.0.0, port: 6433 }

# Status page, metrics and health checks. Other machines need the output of "pgmm token".
admin: { host: 0.0.0.0, port: 6434, access: token }

# This node's PostgreSQL server, and a superuser for the proxy's own connections.
postgres: { host: /var/run/postgresql, port: 5432, user: postgres }

# The existing databases to replicate.
databases: [app]

# PostgreSQL refuses writes that bypass the proxy, which would reach only this node.
guard: on

# Use json for a log collector.
log: { format: text }

# All nodes. The list is the same on each of them.
nodes:
  - id: 1
    peer: { host: 10.0.0.1, port: 6433 }
    postgres: { host: 10.0.0.1, port: 5432 }
    client: { host: 10.0.0.1, port: 6432 }
  - id: 2
    peer: { host: 10.0.0.2, port: 6433 }
    postgres: { host: 10.0.0.2, port: 5432 }
    client: { host: 10.0.0.2, port: 6432 }
  - id: 3
    peer: { host: 10.0.0.3, port: 6433 }
    postgres: { host: 10.0.0.3, port: 5432 }
    client: { host: 10.0.0.3, port: 6432 }
