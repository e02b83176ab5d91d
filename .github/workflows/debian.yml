# Runs one command in a fresh clone, as root in a Debian container, where the tests install their
# servers themselves. The image has micromamba, for the servers that Debian lacks.
name: debian

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      go:
        type: string
        default: stable
      ref: # by default, the commit that started the workflow
        type: string
        default: ""
      artifact: # the name under which logs and fuzz findings are uploaded; by default they are not
        type: string
        default: ""
      optional: # A failure is shown, but does not fail the workflow.
        type: boolean
        default: false
      minutes:
        type: number
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.minutes }}
    continue-on-error: ${{ inputs.optional }}
    container:
      image: mambaorg/micromamba:2-debian12
      # Tests leave orphans for init to collect, mount small file systems, and make private networks.
      options: --user root --init --privileged --shm-size 8g
    defaults:
      run:
        shell: bash
    steps:
      - run: apt-get update -q && apt-get install -y -q --no-install-recommends ca-certificates git make gcc libc6-dev procps
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          ref: ${{ inputs.ref }}
          persist-credentials: false
          fetch-depth: 0 # The modules require each other at earlier commits, and tests build the released ones.
      - run: git config --system --add safe.directory '*' # The clone belongs to the runner's user.
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: ${{ inputs.go }}
          cache-dependency-path: "**/go.sum"
      - run: bash -c "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
      - if: ${{ always() && inputs.artifact != '' }}
        uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: ${{ inputs.artifact }}
          include-hidden-files: true
          if-no-files-found: ignore
          path: |
            .cache/long
            .cache/*/*.log
            **/testdata/fuzz
            /dev/shm/torture*
