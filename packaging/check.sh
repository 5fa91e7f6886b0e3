#!/usr/bin/env bash
# Builds a release for this machine from a copy of the source without .git, and checks the archive and the Debian
# package: the version, a licence for each module that the programs say they contain, and the manual.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
scripts/need-git.sh

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
  echo "release-check: $1" >&2
  exit 1
}

# check_contents PROGRAM_DIRECTORY DOCUMENT_DIRECTORY
check_contents() {
  local modules module
  [[ $("$1/muster" version) == "muster v1.2.3-rc.1 "* ]] || fail "$1/muster does not show the version"
  modules=$(go version -m "$1/muster" "$1/muster-ingress" | awk '$1 == "dep" && $2 !~ /musterhq/ {print $2, $3}')
  [[ -n $modules ]] || fail "the programs in $1 name no modules"
  while read -r module; do
    grep -qF "$module: " "$2/THIRD_PARTY_NOTICES" || fail "$2 has no notice for $module"
  done <<<"$modules"
  diff <(cd source && find docs | sort) <(cd "$2" && find docs | sort) || fail "$2 lacks a part of the manual"
  if grep -rF '](../../' "$2/docs"; then fail "the manual in $2 links to files that are not there"; fi
}

mkdir "$work/source" "$work/archive"
git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C "$work/source"
cd "$work"
make --no-print-directory -C source release VERSION=1.2.3-rc.1 RELEASE_PLATFORMS="linux/$(go env GOHOSTARCH)"

tar -xzf source/dist/*.tar.gz -C archive
check_contents archive archive
dpkg-deb --extract source/dist/*.deb package
check_contents package/usr/bin package/usr/share/doc/muster
[[ $(dpkg-deb --field source/dist/*.deb Version) == 1.2.3~rc.1 ]] || fail "the package has another version"
echo "release-check: the archive and the package are complete"
