# The archive_command. The arguments are a WAL file, and the directory whose subdirectory "wal" is the archive.
source /config/functions.sh

target=$2/wal/$(basename "$1")
mkdir -p "$2/wal"
if [ -e "$target" ]; then
  # After a crash, PostgreSQL can archive a file a second time.
  cmp "$1" "$target"
else
  cp "$1" "$2/incoming"
  sync "$2/incoming"
  mv "$2/incoming" "$target"
fi
sync "$2/wal" "$2" /backup
