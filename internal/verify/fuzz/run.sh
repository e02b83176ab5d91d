#!/usr/bin/env bash
# Runs the fuzz targets of all modules, one after the other, and prints what each
# has done as a table:
#
#	internal/verify/fuzz/run.sh 10s                  each for a time
#	internal/verify/fuzz/run.sh 1000000x             each for a number of executions
#	internal/verify/fuzz/run.sh 1m 'Keys|Names'      those whose names match
#	internal/verify/fuzz/run.sh 1m '' Scripts        those whose names do not match
#	internal/verify/fuzz/run.sh '1m Scripts=4000x'   each, and another limit where PACKAGE/NAME matches
#
# One that finds something does not keep the others from being run; its input is
# in the package's testdata/fuzz, where go test tries it from then on. One that was
# skipped, or executed less often than was asked for, has failed too, and so has a
# run of no target.
#
# The search is guided by what an input reaches in the code of this repository. go
# test -fuzz would have it guided by all that is linked, drivers and hashes included:
# then most of an execution is to look through the counters of code that it has
# nothing to do with, and all of that code is compiled once more.
#
# There is a worker for each processor. Each works at one thing at a time, so it runs
# on one: it would spend a third of its time on waking others.
set -euo pipefail
cd "$(dirname "$0")/../../.."

times=$1 only=${2:-.} but=${3:-^$} # no name is empty
found=$(go env GOCACHE)/fuzz # where go test -fuzz keeps what reaches something new
workers=$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# time_of prints for how long a target is to search.
time_of() {
	local word time=10s
	for word in $times; do
		if [[ $word != *=* ]] || grep -qE "${word%=*}" <<<"$1"; then time=${word##*=}; fi
	done
	echo "$time"
}

# fuzz searches with one target of a package for a time.
fuzz() {
	local package=$1 target=$2 binary=$work/${1//\//-}.test
	# A bound on minimising, which by default may take longer than the search.
	(cd "$package" && GOMAXPROCS=1 "$binary" -test.run '^$' -test.fuzz "^$target\$" -test.fuzztime "$3" -test.fuzzminimizetime 10x \
		-test.parallel "$workers" -test.fuzzcachedir "$found/github.com/distlock/distlock-go/$package")
}

# The targets that are wanted, as "package target", and the test binaries of their
# packages, each named by its path.
targets=()
while IFS=: read -r file line; do
	target=$(sed -n 's/^func \(Fuzz[A-Za-z0-9_]*\)(.*/\1/p' <<<"$line")
	grep -qE "$only" <<<"$target" && ! grep -qE "$but" <<<"$target" || continue
	targets+=("$(dirname "$file") $target")
done < <(git grep '^func Fuzz' -- '*_test.go' | sort)
if [ ${#targets[@]} = 0 ]; then
	echo "no fuzz target matches ${only@Q}" >&2
	exit 1
fi
for package in $(printf '%s\n' "${targets[@]% *}" | sort -u); do
	go test -c -vet=off -gcflags=github.com/distlock/distlock-go/...=-d=libfuzzer -o "$work/${package//\//-}.test" "./$package"
done

status=0
table=()
for each in "${targets[@]}"; do
	read -r package target <<<"$each"
	time=$(time_of "$package/$target") asked=1
	[[ $time =~ ^([0-9]+)x$ ]] && asked=${BASH_REMATCH[1]}
	echo "fuzz ./$package $target"
	result=clean
	if ! fuzz "$package" "$target" "$time" 2>&1 | tee "$work/log"; then
		result=FOUND status=1
	fi
	# fuzz: elapsed: 10s, execs: 325017 (36118/sec), new interesting: 11 (total: 202)
	IFS='|' read -r took execs total < <(sed -n 's/^fuzz: elapsed: \([^,]*\), execs: \([0-9]*\).*total: \([0-9]*\).*/\1|\2|\3/p' "$work/log" | tail -1) || true
	if [ $result = clean ] && [ "${execs:-0}" -lt "$asked" ]; then
		result="TOO FEW" status=1
	fi
	table+=("| \`$package\` $target | ${execs:-0} | ${took:--} | ${total:--} | $result |")
done

printf '\n| target | executions | time | inputs that reach something new | result |\n|---|---|---|---|---|\n'
printf '%s\n' "${table[@]}"
exit $status
