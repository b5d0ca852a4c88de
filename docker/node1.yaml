# Node 1 of compose.yaml. The files differ in `node` and `postgres.host`. See docs/reference/configuration.md.
node: 1
cluster:
  name: app
  secret: change-me-0123456789abcdef
# Compose publishes this port on the loopback interface only.
admin: { host: 0.0.0.0, port: 6434, access: open }
postgres: { host: postgres1, password: change-me }
databases: [app]
nodes:
  - {
      id: 1,
      peer: { host: pgmm1, port: 6433 },
      postgres: { host: postgres1, port: 5432 },
      client: { host: 127.0.0.1, port: 6001 },
    }
  - {
      id: 2,
      peer: { host: pgmm2, port: 6433 },
      postgres: { host: postgres2, port: 5432 },
      client: { host: 127.0.0.1, port: 6002 },
    }
  - {
      id: 3,
      peer: { host: pgmm3, port: 6433 },
      postgres: { host: postgres3, port: 5432 },
      client: { host: 127.0.0.1, port: 6003 },
    }
