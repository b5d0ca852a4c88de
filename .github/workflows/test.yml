name: test
on:
  push: { branches: [main], tags: ['v*'] }
  pull_request:
permissions: { contents: read }
defaults: { run: { shell: bash } }

jobs:
  gate:
    runs-on: ubuntu-24.04
    container: { image: 'node:26-bookworm', options: --init --shm-size 1g }
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with: { fetch-depth: 0 }
      - run: git config --global --add safe.directory "$PWD" && .ci/run

  matrix:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix: { postgres: [15, 16, 17, 18] }
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with: { node-version: 26 }
      - uses: mamba-org/setup-micromamba@v2
      - run: npm ci && npm run test:matrix -- ${{ matrix.postgres }}

  artifacts:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with: { node-version: 26, check-latest: true }
      - run: npm ci && npm run check && npm run release
      - uses: actions/upload-artifact@v4
        with: { name: release, path: release }

  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      COMPOSE_FILE: docker/compose.yaml
      PGMM_COMMIT: ${{ github.sha }}
      PGHOST: 127.0.0.1
      PGUSER: postgres
      PGPASSWORD: change-me
    steps:
      - uses: actions/checkout@v4
      - run: docker compose up --build --wait
      - name: Write on two nodes while the third is stopped, and read on the third
        run: |
          ready() { curl -fsS --retry 60 --retry-delay 1 --retry-all-errors "http://127.0.0.1:630$1/readyz"; }
          for node in 1 2 3; do ready "$node"; done
          psql -p 6001 -d app -c 'CREATE DATABASE second'
          docker compose stop pgmm3
          psql -p 6001 -d second -c 'CREATE TABLE t (n int PRIMARY KEY)'
          psql -p 6002 -d second -c 'INSERT INTO t VALUES (7)'
          docker compose start pgmm3
          ready 3
          test "$(psql -p 6003 -d second -Atc 'TABLE t')" = 7
          docker compose exec -T pgmm1 pgmm verify
      - if: failure()
        run: docker compose logs
