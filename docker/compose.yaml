# Three nodes with Prometheus and Grafana, on one machine:
#
#   docker compose -f docker/compose.yaml up --build
#   psql postgresql://postgres:change-me@127.0.0.1:6001/app     6002 and 6003: the other nodes
#   http://127.0.0.1:3000                                       the dashboard
#   http://127.0.0.1:6301                                       the status page of node 1
#
# All ports are published on 127.0.0.1 only. The passwords and the secret are in this file and in node1.yaml to
# node3.yaml; change them in all these files.
name: pg-multimaster

x-postgres: &postgres
  image: postgres:18
  # These limits leave room for five further databases.
  command:
    - postgres
    - --wal_level=logical
    - --max_connections=200
    - --max_prepared_transactions=300
    - --max_replication_slots=20
    - --max_wal_senders=20
    - --max_active_replication_origins=40
    # Docker starts the server again when "pgmm restart" has shut it down.
    - --pgmm.supervised=on
  # Parallel queries need more than Docker's 64 MB.
  shm_size: 1gb
  environment: { POSTGRES_DB: app, POSTGRES_PASSWORD: change-me }
  restart: unless-stopped
  healthcheck:
    # Check over TCP, to ignore the temporary server that initializes the database: it has only a Unix-domain socket.
    test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres]
    interval: 2s
    retries: 30

x-pgmm: &pgmm # The services have no common image name, because parallel builds of one name can fail.
  build: { context: .., dockerfile: docker/Dockerfile, args: [PGMM_COMMIT] }
  # The proxy drains for up to 65 seconds and stops within another 9.
  stop_grace_period: 90s
  restart: unless-stopped

services:
  postgres1:
    <<: *postgres
    volumes: [postgres1:/var/lib/postgresql]
  pgmm1:
    <<: *pgmm
    depends_on: { postgres1: { condition: service_healthy } }
    volumes: [pgmm1:/var/lib/pgmm, ./node1.yaml:/etc/pgmm/pgmm.yaml:ro]
    ports: ['127.0.0.1:6001:6432', '127.0.0.1:6301:6434']

  postgres2:
    <<: *postgres
    volumes: [postgres2:/var/lib/postgresql]
  pgmm2:
    <<: *pgmm
    depends_on: { postgres2: { condition: service_healthy } }
    volumes: [pgmm2:/var/lib/pgmm, ./node2.yaml:/etc/pgmm/pgmm.yaml:ro]
    ports: ['127.0.0.1:6002:6432', '127.0.0.1:6302:6434']

  postgres3:
    <<: *postgres
    volumes: [postgres3:/var/lib/postgresql]
  pgmm3:
    <<: *pgmm
    depends_on: { postgres3: { condition: service_healthy } }
    volumes: [pgmm3:/var/lib/pgmm, ./node3.yaml:/etc/pgmm/pgmm.yaml:ro]
    ports: ['127.0.0.1:6003:6432', '127.0.0.1:6303:6434']

  prometheus:
    image: prom/prometheus:v3.5.0
    volumes:
      - ./prometheus/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./prometheus/rules.yml:/etc/prometheus/rules.yml:ro
      - prometheus:/prometheus
    ports: ['127.0.0.1:9090:9090']
    restart: unless-stopped

  grafana:
    image: grafana/grafana:12.1.1
    environment:
      { GF_AUTH_ANONYMOUS_ENABLED: 'true', GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /dashboards/dashboard.json }
    volumes:
      - ./grafana/datasource.yaml:/etc/grafana/provisioning/datasources/prometheus.yaml:ro
      - ./grafana/provider.yaml:/etc/grafana/provisioning/dashboards/pg-multimaster.yaml:ro
      - ./grafana/dashboard.json:/dashboards/dashboard.json:ro
    ports: ['127.0.0.1:3000:3000']
    restart: unless-stopped

volumes: { postgres1, postgres2, postgres3, pgmm1, pgmm2, pgmm3, prometheus }
