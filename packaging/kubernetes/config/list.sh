# Lists the targets to which a backup can be restored. The argument is its name, ARCHIVE/base-TIME.
source /config/functions.sh

[ -n "${1-}" ] && [ -d "/backup/$1" ] || fail "name one of these backups: $(cd /backup && echo */base-*)"
print_config 1 "host: $ARCHIVING_HOST" >/tmp/pgmm.yaml
pgmm restore --config /tmp/pgmm.yaml --list --from "/backup/$1" --wal "/backup/$(dirname "$1")/wal" "${@:2}"
