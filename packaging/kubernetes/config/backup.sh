# Takes a base backup. Then keeps the newest $KEEP backups and the WAL that they need, and deletes the rest.
source /config/functions.sh
shopt -s nullglob
LC_COLLATE=C

[[ $KEEP =~ ^[1-9][0-9]{0,3}$ ]] || fail "KEEP must be a number from 1 to 9999, not \"$KEEP\""
server="host=$ARCHIVING_HOST dbname=app sslmode=verify-full sslrootcert=/tls/ca.crt"
archive=$(superuser_psql "$server" -c 'SHOW pgmm.archive')
print_config 1 "host: $ARCHIVING_HOST, ssl: verify-full, ssl_ca_file: /tls/ca.crt" >/tmp/pgmm.yaml

# A backup gets its name only when it is complete.
mkdir -p "$archive"
exec 9>/backup/lock
flock --nonblock 9 || fail 'another backup or a restore is in progress'
rm -rf /backup/*/unfinished /backup/*/expired
pgmm backup --config /tmp/pgmm.yaml --to "$archive/unfinished"
name=$archive/base-$(now)
mv -T "$archive/unfinished" "$name"
sync "$archive"
echo "to restore this backup, set BACKUP to ${name#/backup/}"

backups=(/backup/*/base-*)
for old in "${backups[@]:0:$((${#backups[@]} > KEEP ? ${#backups[@]} - KEEP : 0))}"; do
  echo "deleting $old"
  mv -T "$old" "$(dirname "$old")/expired"
  rm -r "$(dirname "$old")/expired"
done
for wal in /backup/*/wal; do
  kept=("$(dirname "$wal")"/base-*)
  if [ "${#kept[@]}" = 0 ]; then
    # The server may have begun a newer archive during the backup.
    [[ $wal > $archive ]] || rm -r "$(dirname "$wal")"
    continue
  fi
  first=$(sed -n 's/^START WAL LOCATION: .*(file \(.*\))$/\1/p' "${kept[0]}/data/backup_label")
  for file in "$wal"/????????????????????????{,.*}; do [[ ! $(basename "$file") < $first ]] || rm "$file"; done
done
