#!/usr/bin/env bash
# Prints the packages of a module whose tests may be affected by what the working tree changes
# against a commit: those that contain a changed file, and those whose tests import one of them.
#
#   scripts/affected.sh MODULE_DIRECTORY COMMIT
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

module=$1 base=$2
scripts/need-git.sh "$base"
root=$(go list -m)

# owners prints the import paths that a changed file belongs to.
owners() {
  local dir
  case $1 in
    go.mod | go.sum) echo "$root/resource" "$root/wire" ;; # nearly everything imports these
    */go.mod | */go.sum) go -C "${1%/*}" list ./... ;;
    *.md | examples/* | deploy/*) echo "$root" "$root/cmd/muster/cli" "$root/test/examples" ;; # they read these
  esac
  [[ $1 != *.md ]] || return 0
  dir=$(dirname "$1")
  until [[ $dir == . ]] || { [[ $dir != */testdata* ]] && compgen -G "$dir/*.go" >/dev/null; }; do
    dir=$(dirname "$dir")
  done
  [[ $dir == . ]] || echo "$root/$dir"
  [[ $1 != *.go ]] || echo "$root" # the tests of the architecture read every Go file
}

changed='' tests_only=''
while read -r file; do
  # Importers do not see a package's tests. test/ is the exception: its data is for other packages.
  if [[ $file == *_test.go || $file == */testdata/* && $file != test/* ]]; then
    tests_only+=" $(owners "$file" | xargs)"
  else
    changed+=" $(owners "$file" | xargs)"
  fi
done < <(git diff --name-only --no-renames "$base" && git ls-files --others --exclude-standard)
[[ -n ${changed// /}${tests_only// /} ]] || exit 0

# The main package of a test, NAME.test, depends on everything that the test is linked with.
go -C "$module" list -test -f '{{.ImportPath}} {{join .Deps " "}}' ./... |
  awk -v changed="$changed" -v tests_only="$tests_only" '
    BEGIN {
      split(changed, list); for (i in list) dirty[list[i]]
      split(tests_only, list); for (i in list) own[list[i]]
    }
    sub(/\.test$/, "", $1) {
      hit = $1 in own
      for (i = 1; i <= NF && !hit; i++) hit = $i in dirty
      if (hit) print $1
    }'
