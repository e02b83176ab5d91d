#!/usr/bin/env bash
# Runs a command in a scratch workspace that has the newest version of each driver that this Go accepts
# and the module proxy serves. So its result depends on the day. make newest calls this script.
#
#	newest.sh 'redis postgres' github.com/lib/pq go test ./redis/...
#
# The drivers are the direct requirements of the modules in the first argument, and the modules in the second.
set -euo pipefail
cd "$(dirname "$0")/../.."

dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
GOTOOLCHAIN=$(go env GOVERSION) # The go command must not change to a newer Go for a driver.
export GOTOOLCHAIN

# drivers MODULE: prints the direct requirements of one of our modules.
drivers() {
	sed 's/^require //' "$1/go.mod" | awk '$2 ~ /^v[0-9]/ && $1 !~ /distlock-go/ && !/indirect/ {print $1}'
}

# get DRIVER@RELEASE: makes the scratch module require the release, and downloads the modules that the release requires.
# go get alone downloads only what the driver's top package imports.
get() {
	go get "$1" || return
	go mod graph | awk -v release="$1" '$1 == release && $2 !~ /^(go|toolchain)@/ {print $2}' | xargs go mod download "$1"
}

# require DRIVER: makes the scratch module require the newest release that can be used, and prints it.
# A proxy that holds new versions back can list a release, and refuse a module that the release requires.
require() {
	local releases release refusal
	releases=$(go list -mod=mod -m -versions -f '{{join .Versions "\n"}}' "$1" | awk '/^v[0-9.]+$/' | sort -rV)
	cp go.mod go.mod.before
	for release in ${releases:-latest}; do # A module without releases has only its latest commit.
		if refusal=$(get "$1@$release" 2>&1); then
			echo "newest $1 $release"
			return
		fi
		cp go.mod.before go.mod
		case $refusal in
		*'requires go >='*) echo "not tested: $1 $release needs a newer Go" ;;
		*'403 Forbidden'*) echo "not tested: the module proxy refuses $1 $release, or a module that it requires" ;;
		*) break ;;
		esac
	done
	echo "no version of $1 can be used: $refusal" >&2
	return 1
}

printf 'module newest\n\ngo %s\n' "${GOTOOLCHAIN#go}" >"$dir/go.mod"
for driver in $(for module in $1; do drivers "$module"; done | sort -u) $2; do
	(cd "$dir" && GOWORK=off require "$driver")
done

# A workspace takes the greatest version that any of its modules requires.
{
	printf 'go %s\nuse .\n' "${GOTOOLCHAIN#go}"
	go list -m -f 'use {{printf "%q" .Dir}}'
	awk '$3 == "=>" {printf "replace %s %s => \"%s/%s\"\n", $1, $2, ENVIRON["PWD"], substr($4, 3)}' go.work
} >"$dir/go.work"
GOWORK=$dir/go.work "${@:3}"
