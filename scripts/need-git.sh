#!/usr/bin/env bash
# Fails unless this source tree is a git checkout that has the given commits. A check that takes its files from
# git would otherwise find none, and pass.
#
#   scripts/need-git.sh [COMMIT...]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

fail() {
  echo "$1" >&2
  exit 1
}

command -v git >/dev/null || fail "this step needs git, which is not installed"
# A source archive may be unpacked inside another repository, or in a new one that tracks nothing.
if [[ ! -e .git ]] || ! git ls-files --error-unmatch go.mod >/dev/null; then
  fail "this step needs a git clone of muster; a source archive is not enough"
fi
for commit in "$@"; do
  git rev-parse --quiet --verify "$commit^{commit}" >/dev/null ||
    fail "this step needs the commit $commit; in a shallow clone, run: git fetch --unshallow"
done
