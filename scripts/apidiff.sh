#!/usr/bin/env bash
# Fails if an importable package of the main module has changed incompatibly since the last release.
# Usage: scripts/apidiff.sh COMMIT. The commit must be in the git history, so a shallow clone does not work.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

release=${1:?the commit of a release}
scripts/need-git.sh "$release"
go=${GO:-go}
module=$("$go" list -m)
apidiff=$("$go" tool -modfile=tools/go.mod -n apidiff)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The API of a release is computed once for each commit, toolchain and apidiff version.
commit=$(git rev-parse --verify "$release^{commit}")
released=$PWD/.tmp/apidiff/$commit-$({ "$go" version; cat tools/go.mod; } | git hash-object --stdin).api
if [[ ! -s $released ]]; then
  mkdir -p "$work/release" "${released%/*}"
  git archive "$commit" | tar -x -C "$work/release"
  (cd "$work/release" && "$apidiff" -m -w "$work/release.api" "$module")
  mv "$work/release.api" "$released"
fi

"$apidiff" -m -w "$work/current.api" "$module"
"$apidiff" -m -incompatible "$released" "$work/current.api" >"$work/changes" 2>"$work/log" || { cat "$work/log" >&2; exit 1; }

# Not part of the API: test helpers. Unavoidable: a new RPC adds a method to its generated client interface.
if grep -vE -e "^- (\./|package $module/)test/" -e '^- \./proto/muster/v1\.[A-Za-z]+Client\.[A-Za-z]+: added$' "$work/changes" >&2; then
  echo "apidiff: incompatible changes since $release; keep the old names in the package's deprecated.go" >&2
  exit 1
fi
echo "apidiff: the Go API is compatible with $release"
