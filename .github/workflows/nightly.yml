# What takes too long for every change, and what the world may have changed since the last one.
name: nightly

on:
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    name: ${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        command:
          - make test-long KILLS=1000
          - make matrix-postgres
          - make matrix-redis
          - make vulncheck
    uses: ./.github/workflows/debian.yml
    with:
      command: ${{ matrix.command }}
      minutes: 300

  # Locks in a table, on databases that Debian lacks. Their servers run in containers.
  table:
    name: table (${{ matrix.mysql || matrix.cockroach }})
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - {mysql: "mysql:8.4"}
          - {mysql: "mysql:8.0"}
          - {cockroach: "cockroachdb/cockroach:v23.1.30"}
    env:
      DISTLOCK_MARIADB_IMAGE: ${{ matrix.mysql }}
      DISTLOCK_COCKROACH_IMAGE: ${{ matrix.cockroach }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: stable
          cache-dependency-path: "**/go.sum"
      - run: make test test-nightly PKG=./internal/integration/sqldbtest NEED=sqldb
