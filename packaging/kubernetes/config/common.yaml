# The settings of all proxies. functions.sh adds `node` and `postgres`.
cluster:
  name: app
  secret_file: /secrets/secret
data_dir: /var/lib/pgmm/data
listen:
  host: '::'
  tls: { cert_file: /tls/tls.crt, key_file: /tls/tls.key }
access:
  - { action: require-tls }
peer_listen: { host: '::' }
peer_tls: { mode: require, ca_file: /tls/ca.crt, cert_file: /tls/tls.crt, key_file: /tls/tls.key }
admin:
  host: '::'
  access: token
  # The file is written from this one at each start.
  join: manual
  tls: { cert_file: /tls/tls.crt, key_file: /tls/tls.key }
databases: [app]
reclone: { mode: automatic }
nodes:
  - { id: 1, peer: { host: pgmm-0.pgmm-peers, port: 6433 } }
  - { id: 2, peer: { host: pgmm-1.pgmm-peers, port: 6433 } }
  - { id: 3, peer: { host: pgmm-2.pgmm-peers, port: 6433 } }
