# Each job runs a command that runs in the same way on a developer's machine; CONTRIBUTING.md
# says how.
name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # Pins main after a merge. If another merge comes first, the push is refused, and the run for
  # that merge pins both. A workflow's token cannot push to a branch that requires pull requests or
  # checks. Then put a deploy key with write access into the secret PIN_KEY, and exempt it in the ruleset.
  pin:
    if: github.event_name == 'push' && !github.event.repository.fork
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: write
    outputs:
      commit: ${{ steps.pin.outputs.commit }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          ssh-key: ${{ secrets.PIN_KEY }} # If that is empty, the token is used.
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27" # as for the job that checks the result
          cache-dependency-path: "**/go.sum"
      - id: pin
        run: |
          git config user.name 'github-actions[bot]'
          git config user.email '41898282+github-actions[bot]@users.noreply.github.com'
          make pin
          git push origin HEAD:main
          echo "commit=$(git rev-parse HEAD)" >> "$GITHUB_OUTPUT"

  # A push with the token starts no other run, so this run tests the pinned commit. A push with
  # the key starts a run that replaces this one, and finds nothing to pin.
  ci:
    needs: pin
    if: ${{ !cancelled() }}
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/run
      ref: ${{ needs.pin.outputs.commit }}
      go: "1.27" # the oldest that is supported; the nightly jobs have the newest
      minutes: 60

  # What needs no server runs on the systems that have locks of their own. These jobs have never
  # run, so a failure is only a warning. Once they have passed, remove the mark and continue-on-error.
  systems:
    name: ${{ matrix.os }}, unproven
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        os: [windows-latest, macos-latest]
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: stable
          cache-dependency-path: "**/go.sum"
      - id: test
        run: make test-local
        timeout-minutes: 25
        continue-on-error: true
      - if: steps.test.outcome == 'failure'
        run: echo "::warning::make test-local has failed on $RUNNER_OS, where it has not passed before"
