#!/usr/bin/env bash
# Fails if one of the Go libraries (docs/reference/libraries.md) has changed incompatibly since the last release, unless
# the changelog's top section has the name in backticks, as `Name`, `package.Name` or `Type.Field`.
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

commit=$(git rev-parse --verify "$release^{commit}")
libraries=(client dataplane join resource proto/muster/v1)

# Changes that need no entry in the changelog.
exempt=(
  # They break no program of the manual: a new RPC, and a new field that == cannot compare.
  '^[A-Za-z]+Client\.[A-Za-z]+: added$'
  ': old is comparable, new is not$'
)
# What 0.8 removes as a whole: feature levels, backups for older releases, and deprecated names.
if [[ $commit == 097b4330* ]]; then
  exempt+=(
    '^[^:]*(Level|level_proto|FeatureClass|AffectedField|UpdateGroupRequest\)?\.(Get)?Force)'
    '^[^:]*(OldestRelease|SnapshotNeed|Needs|ReleaseWithoutHistory|OmittedHistory)'
    '^[^:]*(SecondHome|ErrNoHome|WriteSnapshot|ReadSnapshot)'
  )
fi

# The API of a release is computed once for each commit, toolchain and apidiff version.
released=$PWD/.tmp/apidiff/$commit-$({ "$go" version; cat tools/go.mod; } | git hash-object --stdin)
mkdir -p "$released"
awk '/^## / { n++ } n == 1' CHANGELOG.md >"$work/announced"

failed=0
for library in "${libraries[@]}"; do
  api=$released/${library//\//-}.api
  if [[ ! -s $api ]]; then
    [[ -d $work/release ]] || { mkdir "$work/release" && git archive "$commit" | tar -x -C "$work/release"; }
    (cd "$work/release" && "$apidiff" -w "$work/release.api" "$module/$library")
    mv "$work/release.api" "$api"
  fi
  "$apidiff" -incompatible "$api" "$module/$library" >"$work/changes" 2>"$work/log" || { cat "$work/log" >&2; exit 1; }
  while read -r _ change; do # such as "- (*Client).Commit: removed"
    if grep -qE -f <(printf '%s\n' "${exempt[@]}") <<<"$change"; then
      continue
    fi
    name=$(tr -d '(*)' <<<"${change%%[:,]*}")
    if ! grep -qF -e "\`$name\`" -e "\`${library##*/}.$name\`" "$work/announced"; then
      echo "$library: $change" >&2
      failed=1
    fi
  done <"$work/changes"
done
if ((failed)); then
  echo "apidiff: incompatible changes since $release; undo them, or name each in the changelog with its upgrade step" >&2
  exit 1
fi
echo "apidiff: the Go libraries are compatible with $release, except as announced"
