#!/usr/bin/env bash
# Runs every fuzz target for a duration. An input that fails is written to the package's testdata/fuzz.
#
#   scripts/fuzz.sh 1m
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
scripts/need-git.sh

duration=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
corpus=$(go env GOCACHE)/fuzz/muster
# CI starts from the committed seeds, so that its result does not depend on earlier runs.
[[ ${CI:-} != true ]] || corpus=$work/corpus

# Go sometimes reports the end of the duration as a failure. A real one names its input.
ended_in_time() {
  grep -qx ' *context deadline exceeded' "$work/log" && ! grep -q 'Failing input\|seed corpus' "$work/log"
}

passed=0
for dir in $(git grep -l '^func Fuzz' -- '*_test.go' | xargs -n 1 dirname | sort -u); do
  # One binary for all targets of the package, with coverage counters in this module only. `go test
  # -fuzz` would link one for each target, and compile every dependency again.
  go -C "$dir" test -c -vet off -gcflags "$(go list -m)/...=-d=libfuzzer" -o "$work/test"
  for target in $(cd "$dir" && "$work/test" -test.list '^Fuzz' | grep '^Fuzz'); do
    echo "$dir $target"
    # The workers stop after a number of seconds; minimizing is bounded so that they do.
    (cd "$dir" && "$work/test" -test.run '^$' -test.fuzz "^$target\$" -test.fuzztime "$duration" \
      -test.fuzzminimizetime 20x -test.fuzzcachedir "$corpus/$dir" >"$work/log" 2>&1) || ended_in_time || { cat "$work/log"; exit 1; }
    passed=$((passed + 1))
  done
done
echo "fuzz: $passed passed, 0 failed"
