# What takes too long for every change, and what the world may have changed since the last one.
name: nightly

on:
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      list: ${{ steps.parts.outputs.list }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: stable
          cache: false
      - id: parts
        run: echo "list=$(make long-parts | jq -cR 'split(" ")')" >> "$GITHUB_OUTPUT"

  long:
    name: ${{ matrix.part }}
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.list) }}
    uses: ./.github/workflows/debian.yml
    with:
      command: make test-long LONG=${{ matrix.part }} KILLS=1000 || { grep -vE '^ *(===|--- PASS)' .cache/long/*/*.log | tail -n 300; false; }
      artifact: ${{ matrix.part }}
      minutes: 60

  # The part "mutants" has the sample of the next release. The day's sample shows which other tests are missing.
  more-mutants:
    uses: ./.github/workflows/debian.yml
    with:
      command: make mutants SAMPLE="$(date -u +%y%j000)" MUTANTFLAGS=-since=
      optional: true
      minutes: 60

  other:
    name: ${{ matrix.target }}
    strategy:
      fail-fast: false
      matrix:
        target: [matrix-postgres, matrix-redis, vulncheck]
    uses: ./.github/workflows/debian.yml
    with:
      command: make ${{ matrix.target }} SEED="$(date -u +%y%j000)"
      artifact: ${{ matrix.target }}
      minutes: 300

  # Locks in a table, on databases that Debian lacks. Their servers run in containers.
  # These jobs have never run, and CockroachDB has never been tested. Once they have passed, remove the mark and continue-on-error.
  table:
    name: table (${{ matrix.mysql || matrix.cockroach }}), unproven
    continue-on-error: ${{ matrix.cockroach != '' }}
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
