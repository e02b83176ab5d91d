#!/usr/bin/env bash
# Builds what a release offers for download, into the folder dist:
#
#	dist.sh binaries [VERSION]   archives and checksums, by GoReleaser; a snapshot without VERSION
#	dist.sh image                the image of those binaries, as an OCI archive; needs Linux
#	dist.sh push DESTINATION     copies that image to docker://REGISTRY/NAME, with its version as the tag
#	dist.sh buildah ARGS...      runs the buildah that the image is built with, as for a login
#	dist.sh tested_go            prints the version of Go that the fault tests in docs/guarantees.md had
#
# The programs come from conda-forge, by micromamba, and are kept in .cache or DISTLOCK_TEST_CACHE.
# buildah builds the image, because GoReleaser would need a Docker daemon.
set -euo pipefail
cd "$(dirname "$0")/../../.."
umask 022

files=.cache/dist-files # what each archive has beside the binary

fail() {
	echo "dist: $*" >&2
	exit 1
}

# conda PACKAGE... prints the folder of the packages, which it installs if necessary.
conda() {
	local prefix=${DISTLOCK_TEST_CACHE:-$PWD/.cache}/${1/=/-}
	if [ ! -e "$prefix/complete" ]; then
		command -v micromamba >/dev/null || fail "install micromamba, which gets $1 from conda-forge"
		rm -rf "$prefix"
		micromamba create -y -q -p "$prefix" --override-channels -c conda-forge "$@" >&2 || fail "$1 could not be installed"
		touch "$prefix/complete"
	fi
	echo "$prefix"
}

# The storage driver vfs needs no mounts, so it also works inside a container. buildah does not
# start without netavark, though nothing here uses a network, and does not find the policy file of
# its own package.
buildah() {
	local prefix policy=()
	prefix=$(conda buildah=1.43.0 netavark)
	case "${1:-} ${2:-}" in
	"build "* | "from "* | "pull "* | "manifest push") policy=(--signature-policy "$prefix/etc/containers/policy.json") ;;
	esac
	PATH=$prefix/bin:$PATH CONTAINERS_HELPER_BINARY_DIR=$prefix/lib/podman \
		"$prefix/bin/buildah" --storage-driver vfs --root "$storage/root" --runroot "$storage/run" "${policy[@]}" "$@"
}

# temporary_storage keeps buildah away from the user's own images.
temporary_storage() {
	storage=$(mktemp -d)
	trap 'buildah rmi --all --force >/dev/null; rm -rf "$storage"' EXIT
}

# built prints a field of GoReleaser's description of the binaries.
built() {
	[ -e dist/metadata.json ] || fail "dist has no binaries: run make dist first"
	sed -E 's/.*"'"$1"'":"([^"]*)".*/\1/' dist/metadata.json
}

tested_go() {
	sed -nE 's/^Machine .*, go([0-9.]+)\.$/\1/p' docs/guarantees.md | grep -m1 . || fail "docs/guarantees.md names no version of Go"
}

binaries() {
	local version=${1:-} mode=--snapshot prefix
	if [ -n "$version" ]; then
		# These checks replace GoReleaser's, which look for a tag without the name of a module.
		go run ./internal/tools/release/cmd/release -version "$version" -verify
		[ "$(git rev-parse HEAD)" = "$(git rev-parse "core/$version^{commit}")" ] ||
			fail "HEAD is not the release $version: git switch --detach core/$version"
		[ -z "$(git status --porcelain)" ] || fail "the work tree is not clean, so it is not the release $version"
		mode=--skip=validate
	fi
	# Without a remote, GoReleaser would not read the commit either. It does not connect to it.
	git ls-remote --get-url >/dev/null 2>&1 || export GIT_CONFIG_PARAMETERS="'remote.origin.url=.'"
	prefix=$(conda goreleaser=2.11.2)
	# Each go build uses all processors already.
	GORELEASER_CURRENT_TAG=${version:-v0.0.0} "$prefix/bin/goreleaser" release --clean --parallelism 1 --timeout 90m "$mode"
}

# files is GoReleaser's hook.
files() {
	rm -rf $files
	mkdir -p $files/completions
	cp LICENSE-APACHE LICENSE-MIT $files
	go run ./internal/tools/release/cmd/licences ./distlock/cmd/distlock linux/{amd64,arm64} darwin/{amd64,arm64} windows/{amd64,arm64} >$files/THIRD-PARTY-LICENSES.txt
	go run ./distlock/cmd/distlock completion bash >$files/completions/distlock.bash
	go run ./distlock/cmd/distlock completion zsh >$files/completions/_distlock
	go run ./distlock/cmd/distlock completion fish >$files/completions/distlock.fish
	go run ./distlock/cmd/distlock completion powershell >$files/completions/distlock.ps1
}

image() {
	local version commit archive certificates system=dist/image/system
	version=$(built version)
	commit=$(built commit)
	archive=distlock_${version}_image.tar
	# Mozilla's authorities alone: the bundle of this machine may have private ones.
	certificates=$(conda ca-certificates)

	rm -rf dist/image "dist/$archive"
	mkdir -p dist/image/data $system/{etc/ssl/certs,tmp,usr/share/doc/distlock,var/lib}
	chmod 1777 $system/tmp
	install -m 644 "$certificates/ssl/cacert.pem" $system/etc/ssl/certs/ca-certificates.crt
	install -m 644 $files/*LICENSE* $system/usr/share/doc/distlock
	echo "distlock:x:65532:65532::/var/lib/distlock:/sbin/nologin" >$system/etc/passwd
	echo "distlock:x:65532:" >$system/etc/group

	temporary_storage
	buildah build --quiet --file "$PWD/internal/tools/release/Dockerfile" \
		--platform linux/amd64,linux/arm64 --manifest distlock --timestamp "$(git show -s --format=%ct "$commit")" \
		--label org.opencontainers.image.source=https://github.com/distlock/distlock-go \
		--label org.opencontainers.image.version="v$version" \
		--label org.opencontainers.image.revision="$commit" \
		dist >/dev/null
	buildah manifest push --quiet --all distlock "oci-archive:dist/$archive:v$version"
	rm -r dist/image
	(cd dist && sed -i "/ $archive\$/d" checksums.txt && sha256sum "$archive" >>checksums.txt)
	echo "dist/$archive"
}

push() {
	local version
	version=$(built version)
	temporary_storage
	buildah manifest create distlock >/dev/null
	buildah manifest add --all distlock "oci-archive:dist/distlock_${version}_image.tar" >/dev/null
	buildah manifest push --quiet --all distlock "$1:v$version"
	echo "$1:v$version"
}

case ${1:-}/$# in
binaries/[12] | files/1 | image/1 | push/2 | tested_go/1) "$@" ;;
buildah/*) storage=$PWD/.cache/images "$@" ;;
*) fail "usage: dist.sh binaries [VERSION] | image | push DESTINATION | buildah ARGS... | tested_go" ;;
esac
