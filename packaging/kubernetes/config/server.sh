# Runs a pod's PostgreSQL server.
source /config/functions.sh

prepare_server
# The kubelet starts this container again when "pgmm restart" has shut the server down.
server=(postgres -c pgmm.supervised=on)
[ "$HOSTNAME.pgmm-peers" = "$ARCHIVING_HOST" ] || exec "${server[@]}"

# A new or restored server repeats the names of WAL segments, so it needs an archive of its own.
if [ ! -e "$ARCHIVE_NAME" ]; then
  # Process 1 gets only the signals that it handles.
  trap exit INT TERM
  # An archive that has never worked would only fill this volume with WAL.
  until timeout 5 bash -c ": </dev/tcp/$RECEIVER/6436" 2>/dev/null; do
    echo "waiting for the WAL archive: see \"kubectl logs deployment/$RECEIVER\""
    sleep 2
  done
  now | replace_file "$ARCHIVE_NAME"
fi
archive=/backup/$(<"$ARCHIVE_NAME")
exec "${server[@]}" -c archive_mode=on -c "archive_command=bash /config/archive.sh %p $archive" \
  -c "pgmm.archive=$archive"
