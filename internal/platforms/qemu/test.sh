#!/usr/bin/env bash
# Runs tests as programs of other processors, which qemu emulates process by process:
# words of 32 bits (386, which an amd64 kernel runs by itself), another byte order
# (s390x), another memory model (arm64).
#
#	internal/platforms/qemu/test.sh "arm64 386 s390x" ./core/... ./file/...
#
# TESTFLAGS go to go test. The kernel is configured to run foreign programs by qemu
# (binfmt_misc), and not by go test -exec, because tests start processes of their own;
# configuring it needs root. The race detector needs cgo, so there is none. Tests that
# truncate a file under its mapping are skipped on arm64 and s390x: qemu 7.2 does not
# report the address of a fault.
set -euo pipefail
cd "$(dirname "$0")/../../.."

# qemu's names of the processors, where they differ from Go's.
declare -A names=([arm64]=aarch64 [s390x]=s390x)
binfmt=/proc/sys/fs/binfmt_misc

# With the slice allocator of glib before 2.76, a child of qemu can hang between fork and exec (qemu's issue 285).
export G_SLICE=always-malloc

forget=()
trap 'for name in "${forget[@]}"; do echo -1 >"$binfmt/$name"; done' EXIT

prepare() {
	local name=qemu-$1
	[ -e "$binfmt/$name" ] && return
	if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
		echo "the kernel does not know $name: install qemu-user-static and binfmt-support first" >&2
		exit 1
	fi
	if ! command -v "$name-static" >/dev/null; then
		echo "installing qemu"
		apt-get update -q
		DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends qemu-user-static
	fi
	[ -e "$binfmt/register" ] || mount -t binfmt_misc binfmt_misc "$binfmt"
	if [ ! -e "$binfmt/$name" ]; then
		cat "/usr/lib/binfmt.d/$name.conf" >"$binfmt/register"
		forget+=("$name")
	fi
}

# runs386 says whether the kernel runs programs of 32 bits. If it does not, nothing
# does: the threads of Go do not survive qemu's emulation of a 386.
runs386() {
	local program status=0
	program=$(mktemp)
	CGO_ENABLED=0 GOOS=linux GOARCH=386 go build -o "$program" ./internal/testenv/cmd/testenv
	"$program" -h >/dev/null 2>&1 || [ $? != 126 ] || status=1
	rm "$program"
	return $status
}

status=0
for arch in $1; do
	if [ "$arch" = 386 ] && ! runs386; then
		echo "== not run on 386: this kernel has no programs of 32 bits" >&2
		status=1
		continue
	fi
	[ -z "${names[$arch]:-}" ] || prepare "${names[$arch]}"
	echo "== ${*:2} on $arch"
	# shellcheck disable=SC2086 # TESTFLAGS are several words.
	CGO_ENABLED=0 GOOS=linux GOARCH=$arch DISTLOCK_TEST_QEMU=1 go test -count=1 -vet=off -timeout 30m ${TESTFLAGS:-} "${@:2}" || status=1
done
exit $status
