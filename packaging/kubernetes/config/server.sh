# Runs a pod's PostgreSQL server.
source /config/functions.sh

prepare_server
[ "$HOSTNAME.pgmm-peers" = "$ARCHIVING_HOST" ] || exec postgres

# A new or restored server repeats the names of WAL segments, so it needs an archive of its own.
[ -e "$ARCHIVE_NAME" ] || now | replace_file "$ARCHIVE_NAME"
archive=/backup/$(<"$ARCHIVE_NAME")
exec postgres -c archive_mode=on -c "archive_command=bash /config/archive.sh %p $archive" -c "pgmm.archive=$archive"
