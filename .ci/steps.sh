# shellcheck shell=bash
# Runs make targets as the steps of a CI run, and reports their results. A step that fails does not
# stop the run: report does, at the end.

ci=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
strict=${CI:-false}
reruns=0 # how many more failed packages test_step may rerun
current_seed=
background_pid=
wrapper=() # the command that make runs under

# Outside the checkout, which CI deletes.
logs=${XDG_CACHE_HOME:-$HOME/.cache}/muster-ci/$(date +%Y%m%d-%H%M%S)-$$
mkdir -p "$logs"
touch "$logs/summary" "$logs/FAILED" "$logs/FLAKY" "$logs/times"

# The make targets run $(GO).
export GO=$ci/go TEST_TIMES=$logs/times

# step TARGET [VARIABLE=VALUE...] runs a make target.
step() {
  local started=$SECONDS result=ok
  run "$1" "$@" || fail "$1"
  record "$*"
}

# test_step TARGET runs a make target that is one `go test` of the variable PACKAGES. While reruns
# are left for all packages that failed, each runs once more, alone. What does not fail again is FLAKY.
test_step() {
  local started=$SECONDS result=ok packages=() package name
  if ! run "$1" "$1"; then
    read -ra packages <<<"$(rerunnable "$logs/$1.log")"
    if ((${#packages[@]} == 0 || ${#packages[@]} > reruns)); then
      fail "$1"
    else
      reruns=$((reruns - ${#packages[@]}))
      result=flaky
      for package in "${packages[@]}"; do
        name=$1-rerun-${package//\//-}
        run "$name" "$1" PACKAGES="$package" || fail "$name"
      done
      awk -f "$ci/failures.awk" "$logs/$1.log" >>"$logs/FLAKY"
    fi
  fi
  record "$1"
}

# download TARGET... runs make targets that use the network.
download() {
  local started=$SECONDS result=ok
  retry run "$1" "$@" || fail "$1"
  record "$*"
}

# seed N sets the seed of the randomized tests in the following steps, and reports a change of it.
seed() {
  [[ $current_seed == "$1" ]] || echo "seed              MUSTER_TEST_SEED=$1" | tee -a "$logs/summary"
  current_seed=$1
  export MUSTER_TEST_SEED=$1
}

# slowest SUITE prints the 20 slowest tests since its last call. A test's time includes that of its parallel subtests.
slowest() {
  [[ -s $TEST_TIMES ]] || return 0
  sort -rn "$TEST_TIMES" >"$logs/times-$1"
  : >"$TEST_TIMES"
  echo "==> the slowest tests of $1"
  awk 'NR <= 20 { printf "%7.1f s  %s %s\n", $1, $2, $3 }' "$logs/times-$1"
}

# retry COMMAND... tries a command three times.
retry() {
  "$@" || { sleep 2 && "$@"; } || { sleep 10 && "$@"; }
}

# offline COMMAND... runs the steps of a command with no network but loopback, where that is possible.
offline() {
  # shellcheck disable=SC2016 # expanded by the inner shell
  local wrapper=(unshare --net sh -c 'ip link set lo up && exec "$@"' -)
  "${wrapper[@]}" true 2>/dev/null || wrapper=()
  "$@"
}

# background COMMAND... starts the steps of a command at the lowest priority, so that they use the CPU
# while the following steps wait. One such command runs at a time.
background() {
  local wrapper=(nice -n 19)
  wait_for_background
  "$@" >"$logs/background.log" 2>&1 &
  background_pid=$!
}

# wait_for_background waits for that command, prints its output, and records a failure if it ended early.
wait_for_background() {
  local started=$SECONDS result=ok
  [[ -n $background_pid ]] || return 0
  wait "$background_pid" || fail background
  background_pid=
  cat "$logs/background.log"
  record "waiting for the background steps"
}

# needs WHAT REQUIREMENT... succeeds if the machine meets the requirements, and else records a skip.
needs() {
  local what=$1 requirement
  for requirement in "${@:2}"; do
    case $requirement in
      namespaces) unshare --net --pid --fork --mount-proc true 2>/dev/null ;;
      FUSE) [[ -w /dev/fuse ]] ;;
      TUN) [[ -w /dev/net/tun ]] ;;
      *) PATH=$PATH:/usr/sbin:/sbin command -v "$requirement" >/dev/null ;;
    esac || { printf 'SKIPPED           %s: needs %s\n' "$what" "$requirement" >>"$logs/summary"; return 1; }
  done
}

# report prints the summary, and fails if the run has failed. The failed and flaky tests are within
# its last 60 lines. If they do not all fit, further subtests of a test give way to other tests.
report() {
  local room=56 tests
  wait_for_background
  echo "==> summary ($((SECONDS / 60)) min $((SECONDS % 60)) s)"
  cat "$logs/summary"
  (cd "$logs" && awk '
    FILENAME == "FAILED" { failed[$2, $3] = 1 }
    FILENAME == "FAILED" || !(($2, $3) in failed) { sub(/ /, " " FILENAME " "); print }' FAILED FLAKY) |
    sort -s -n -k 1,1 | cut -d ' ' -f 2- >"$logs/tests"
  head -n $room "$logs/tests" | cut -c 1-400
  tests=$(wc -l <"$logs/tests")
  ((tests <= room)) || echo "and $((tests - room)) more in $logs/tests"
  echo "ci: the logs are in $logs"
  if grep -q '^FAILED' "$logs/summary"; then
    echo "ci: failed"
    return 1
  fi
  if [[ $strict == true ]] && grep -q '^SKIPPED' "$logs/summary"; then
    echo "ci: failed: with CI=true no step may be skipped; install what it needs"
    return 1
  fi
  echo "ci: passed"
}

# run LOG ARGUMENT... runs make, and copies its output to a log. The output does not go through a
# pipe, which a process that a test leaves behind could keep open.
run() {
  local code=0
  echo "==> make ${*:2}"
  ${wrapper[@]+"${wrapper[@]}"} make --no-print-directory "${@:2}" >"$logs/$1.log" 2>&1 || code=$?
  cat "$logs/$1.log"
  return $code
}

# fail LOG sets the calling step's result, and notes the failed tests in a log, or else its last lines.
fail() {
  local tests
  result=FAILED
  tests=$(awk -f "$ci/failures.awk" "$logs/$1.log")
  [[ -n $tests ]] || tests=$(tail -n 6 "$logs/$1.log" | sed "s|^|0 $1: |")
  echo "$tests" >>"$logs/FAILED"
}

# record NAME adds the calling step's result and duration to the summary.
record() {
  printf '%-8s %5d s  %s\n' "$result" $((SECONDS - started)) "$1" >>"$logs/summary"
}

# rerunnable LOG prints the failed packages of a `go test`. It prints none after a build error, or if
# the final FAIL is missing: then go was killed, and the packages that it did not reach never ran.
rerunnable() {
  awk -F '\t' '
    $1 == "FAIL" && NF > 1 { packages = packages " " $2 }
    /^FAIL\t.* \[(build|setup) failed\]$/ { unbuilt = 1 }
    !/^make(\[[0-9]+\])?: / { last = $0 }
    END { if (!unbuilt && last == "FAIL") print packages }' "$1"
}
