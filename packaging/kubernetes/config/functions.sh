# The other scripts source this file.
set -euo pipefail
# The image of pgmm has no name for user 999, from which libpq could take its default.
export PGUSER=postgres

# The host of the node that archives its WAL and is backed up.
ARCHIVING_HOST=pgmm-0.pgmm-peers
# The Service that stores that WAL.
RECEIVER=pgmm-archive
# This file names the directory below /backup that has the server's WAL archive and base backups.
ARCHIVE_NAME=/var/lib/postgresql/archive-name
# This file has the system identifier of the server with which the proxy has last started.
KNOWN_SERVER=/var/lib/pgmm/system-identifier

fail() {
  echo "$*" >&2
  exit 1
}

now() { date -u +%Y%m%dT%H%M%SZ; }

# Writes the standard input to a file, so that a crash leaves either the old contents or the new ones.
replace_file() {
  cat >"$1.new"
  sync "$1.new"
  mv "$1.new" "$1"
  sync "$(dirname "$1")"
}

# Runs psql as the superuser. The arguments are a connection string and further options.
# The options override those that the database's owner can set. With the owner's search_path, a name could denote the
# owner's function, which would then run as the superuser.
superuser_psql() {
  PGOPTIONS='-c search_path=pg_catalog,pg_temp -c role=none' PGPASSWORD=$(</secrets/password) \
    psql -qAtXw -v ON_ERROR_STOP=1 -d "$@"
}

# Prints a proxy's configuration. The arguments are the node's ID, and the settings with which it reaches its server.
print_config() {
  echo "node: $1"
  echo "postgres: { $2, password_file: /secrets/password }"
  # The address :: accepts both IPv4 and IPv6, but does not exist in a kernel without IPv6.
  if [ -e /proc/net/if_inet6 ]; then cat; else sed "s/'::'/0.0.0.0/"; fi </config/common.yaml
}

# Commands such as force-quorum and restore edit pgmm.yaml, so only a changed common.yaml replaces it.
write_config() {
  cmp -s /config/common.yaml /etc/pgmm/applied.yaml && return
  print_config "$1" 'host: 127.0.0.1' | replace_file /etc/pgmm/pgmm.yaml
  replace_file /etc/pgmm/applied.yaml </config/common.yaml
}

# Locks the server's volume until all processes of this container have ended, and initializes it if it is empty.
prepare_server() {
  exec 9>/var/lib/postgresql/lock
  flock --nonblock 9 || fail 'another container is using the volume of this server'
  if [ ! -e "$PGDATA/PG_VERSION" ]; then
    [ ! -e "$PGDATA.pgmm-copy.complete" ] || fail 'a restore was interrupted: run it again'
    rm -rf "$PGDATA.new" "$ARCHIVE_NAME"
    initdb --encoding=UTF8 --username=postgres --pwfile=/secrets/password --auth=scram-sha-256 "$PGDATA.new"
    postgres --single -D "$PGDATA.new" -c exit_on_error=on postgres <<<'CREATE DATABASE app' >/dev/null
    mv -T "$PGDATA.new" "$PGDATA"
  fi
  # fsGroup makes a volume's files writable for the group, which PostgreSQL refuses.
  chmod 00700 "$PGDATA"
  # The process ID in this file is from another container. The lock proves that its server has ended.
  rm -f "$PGDATA/postmaster.pid"
  local line="include '/config/postgresql.conf'"
  grep -qxF "$line" "$PGDATA/postgresql.conf" || echo "$line" >>"$PGDATA/postgresql.conf"
}
