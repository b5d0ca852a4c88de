# The archive_command. The arguments are a WAL file, and the directory whose subdirectory "wal" is the archive.
# It sends the file to receive.mjs. PostgreSQL's image has no HTTP client, but it has OpenSSL.
source /config/functions.sh

print_request() {
  printf '%s\r\n' "PUT /$(basename "$2")/$(basename "$1") HTTP/1.0" "Content-Length: $(stat -c %s "$1")" \
    "Authorization: Bearer $(sha256sum </secrets/password | cut -d' ' -f1)" ''
  cat "$1"
}

# Only the answer counts. Its absence is a failure, whatever the exit status is.
answer=$(print_request "$@" | timeout 30 openssl s_client -quiet -verify_quiet -nocommands -connect "$RECEIVER:6436" \
  -servername pgmm -verify_hostname pgmm -verify_return_error -CAfile /tls/ca.crt) || true
[[ $answer == 'HTTP/1.1 200 '* ]] || fail "$RECEIVER has not stored $1: ${answer##*$'\n'}"
