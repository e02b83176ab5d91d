#!/usr/bin/env bash
# Runs the MongoDB tests, also the nightly ones, against other versions of the server. They come
# from conda-forge, by micromamba, and are kept in .cache/mongodb. VERSIONS="6.0 7.0" chooses
# them, TESTFLAGS is passed on. Its versions belong in docs/servers.md.
set -euo pipefail
cd "$(dirname "$0")/../../.."

# These would take the place of the version under test.
unset DISTLOCK_TEST_MONGODB DISTLOCK_MONGODB_IMAGE

for version in ${VERSIONS:-6.0}; do
	if [[ ! $version =~ ^[0-9]+(\.[0-9]+){0,2}$ ]]; then
		echo "$version is no version of MongoDB: say 6.0, or 6.0.16" >&2
		exit 1
	fi
	# The programs embed their installation path, so a marker file shows completion, not a
	# rename.
	dir=$PWD/.cache/mongodb/$version
	if [[ ! -e $dir/complete ]]; then
		rm -rf "$dir"
		micromamba create -y -q -p "$dir" --override-channels -c conda-forge "mongodb=$version"
		chmod -R a+rX "$dir" # The server runs as somebody else if we are root.
		touch "$dir/complete"
	fi
	"$dir/bin/mongod" --version | sed -n 1p
	# shellcheck disable=SC2086 # TESTFLAGS has several words.
	DISTLOCK_MONGODB_BIN=$dir/bin DISTLOCK_REQUIRE_SERVERS=1 .cache/testenv -need mongodb -- \
		go test -count=1 -p 1 -timeout 30m ${TESTFLAGS:-} ./mongodb ./internal/integration/mongodbtest
done
