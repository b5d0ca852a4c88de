# Runs a pod's proxy, after preparing the node if one of its two volumes is new.
source /config/functions.sh

# Process 1 gets only the signals that it handles.
trap exit TERM
write_config "$((${HOSTNAME##*-} + 1))"
while [ -e /var/lib/pgmm/hold ]; do sleep 1; done

server='host=127.0.0.1 dbname=app'
system=$(superuser_psql "$server" -c 'SELECT system_identifier FROM pg_control_system()')
# Before the installation, the database's owner can give this name to a view.
is_node=$(superuser_psql "$server" -c "SELECT EXISTS (SELECT FROM pg_class c JOIN pg_roles r ON r.oid = c.relowner
  WHERE c.oid = to_regclass('multimaster.membership') AND r.rolsuper)")
[ "$is_node" = f ] || is_node=$(superuser_psql "$server" -c 'SELECT EXISTS (TABLE multimaster.membership)')

if [ "$is_node" = t ] && [ ! -e /var/lib/pgmm/data/identity.json ]; then
  pgmm adopt --lost-log
elif [ "$is_node" = f ] && [ -e "$KNOWN_SERVER" ] && [ "$(<"$KNOWN_SERVER")" != "$system" ]; then
  pgmm replace
fi
echo "$system" | replace_file "$KNOWN_SERVER"
exec pgmm run
