# Restores the volumes of node $NODE from the backup $BACKUP. $TARGET is empty, or has options of "pgmm restore".
source /config/functions.sh

PATH=/tools:$PATH
[ -n "${BACKUP-}" ] && [ -d "/backup/$BACKUP" ] ||
  fail "set BACKUP to one of these: $(cd /backup && echo */base-*)"
exec 8>/backup/lock
flock --shared --nonblock 8 || fail 'a backup is in progress'
read -ra target <<<"${TARGET-}"

for host in pgmm-{0,1,2}.pgmm-peers; do
  pg_isready -q -h "$host" && status=0 || status=$?
  [ "$status" = 2 ] || fail "$host is running: scale the StatefulSet to 0, and wait until its pods have ended"
done
write_config "$NODE"
if [ -e "$PGDATA.pgmm-copy.complete" ] && [ ! -e "$PGDATA" ]; then
  # A restore was interrupted between the renaming of the two directories, and needs the former one to start again.
  former=("$PGDATA".pgmm-old-*)
  mv -T "${former[-1]}" "$PGDATA"
fi
prepare_server
trap '[ ! -e "$PGDATA/postmaster.pid" ] || pg_ctl stop' EXIT
node /tools/pgmm/bin/pgmm.js restore --from "/backup/$BACKUP" --wal "/backup/$(dirname "$BACKUP")/wal" \
  "${target[@]}" --data-directory "$PGDATA" --stop 'pg_ctl stop' \
  --start 'pg_ctl start --no-wait --log /tmp/server.log --options "-c listen_addresses=127.0.0.1"' ||
  fail "$(tail -n 20 /tmp/server.log 2>/dev/null)"
# A restore moves the node's identity aside, unlike a dry run.
[ -e /var/lib/pgmm/data/identity.json ] || rm -f "$ARCHIVE_NAME" "$KNOWN_SERVER"
