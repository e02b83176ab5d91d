# Publishes the notes, the binaries and the image of a release whose tags were pushed. The modules
# themselves need no publishing: their tags are enough. CONTRIBUTING.md says how a release is made.
#
# The image is attached to the release as an OCI archive. It is also pushed to a registry if the
# repository has the variables IMAGE (REGISTRY/NAME, without a tag) and REGISTRY_USER, and the secret
# REGISTRY_TOKEN.
name: release

on:
  push:
    tags: ["core/v*"] # pushed last, alone: more than three tags at once make no event

permissions: {}

jobs:
  release:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    permissions:
      contents: write # to create the release
    # The same container as for the tests, in which make packaging runs these commands every night.
    container:
      image: mambaorg/micromamba:2-debian12
      options: --user root --init --privileged # buildah makes namespaces.
    defaults:
      run:
        shell: bash
    env:
      TAG: ${{ github.ref_name }}
    steps:
      - run: apt-get update -q && apt-get install -y -q --no-install-recommends ca-certificates gh git make
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # all tags
      - run: git config --system --add safe.directory '*' # The clone belongs to the runner's user.
      - id: go
        run: bash internal/tools/release/dist.sh tested_go | sed 's/^/version=/' >> "$GITHUB_OUTPUT"
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: ${{ steps.go.outputs.version }}
          cache: false # what is released must not come out of a cache
      - name: Check the tags, and build
        run: |
          make --silent release-notes VERSION="${TAG#core/}" > "$RUNNER_TEMP/notes.md"
          make dist image VERSION="${TAG#core/}"
      # A push can be repeated and the creation cannot, so a run that has failed can be run again.
      - name: Push the image
        if: vars.IMAGE != ''
        run: |
          bash internal/tools/release/dist.sh buildah login --username "$REGISTRY_USER" --password-stdin "${IMAGE%%/*}" <<< "$REGISTRY_TOKEN"
          bash internal/tools/release/dist.sh push "docker://$IMAGE"
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN }}
      - name: Create the release
        run: |
          gh release create "$TAG" --verify-tag --title "distlock ${TAG#core/}" --notes-file "$RUNNER_TEMP/notes.md" \
            dist/*.tar.gz dist/*.zip dist/*_image.tar dist/checksums.txt
        env:
          GH_TOKEN: ${{ github.token }}
