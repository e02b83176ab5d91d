#!/usr/bin/env bash
# Compares the exported API of modules with that of their last release.
#
#	apidiff.sh TOOL MODULE...
#
# The old sources come from the tags in this clone, and their siblings from the same tags,
# so nothing needs to be published. Changes that break users end it with code 1, unless
# the last release was a v0: there they are reported and allowed. A module without a tag
# is compared with each commit that counts as released.
set -euo pipefail

released="95781c4 3de9e7b d5e88f1c"
tool=$1
shift
tmp=$(mktemp -d)
trap 'git worktree remove --force "$tmp/old" 2>/dev/null || true; rm -rf "$tmp"' EXIT

# quietly filters the tool's messages about internal packages.
quietly() { grep -v '^Ignoring internal package' >&2; }

# api DIRECTORY PATH FILE writes what a module exports.
api() {
	(cd "$1" && "$tool" -m -w "$3" "$2" 2> >(quietly))
}

# compare MODULE TAG sets bad if users of that release would break.
compare() {
	local module=$1 tag=$2 known path changes
	known=$(git ls-tree --name-only "$tag" -- "$module/go.mod") # It fails in a shallow clone.
	if [ -z "$known" ]; then
		echo "apidiff $module: new since $tag"
		return
	fi
	git worktree add --quiet --force --detach "$tmp/old" "$tag"
	path=$(sed -n 's/^module //p' "$module/go.mod")
	api "$tmp/old/$module" "$path" "$tmp/old.api"
	api "$module" "$path" "$tmp/new.api"
	git worktree remove --force "$tmp/old"
	changes=$("$tool" -m -incompatible "$tmp/old.api" "$tmp/new.api" 2> >(quietly))
	if [ -z "$changes" ]; then
		echo "apidiff $module: compatible with $tag"
		return
	fi
	echo "apidiff $module: incompatible with $tag:"
	echo "$changes"
	case $tag in
	*/v0.*) ;;
	*) bad=1 ;;
	esac
}

bad=0
for module in "$@"; do
	last=$(git tag --list "$module/v*" --sort=-v:refname | head -n 1)
	for tag in ${last:-$released}; do
		compare "$module" "$tag"
	done
done
exit $bad
