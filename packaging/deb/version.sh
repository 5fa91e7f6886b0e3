#!/usr/bin/env bash
# Prints the Debian version for a result of git describe, so that apt ranks packages in the order of their commits.
#
#   packaging/deb/version.sh v0.5.0-rc.1
set -euo pipefail

if [[ $1 != v* ]]; then
  # A commit is no version to Debian: it sorts below every release.
  echo "0~git$(git log -1 --date=format:%Y%m%d --format=%cd).$1"
elif [[ $1 =~ ^v[0-9.]+(-[0-9]+-g[0-9a-f]+)?(-dirty)?$ ]]; then
  echo "${1#v}"
else
  # Only a tilde sorts a pre-release below its release (Debian Policy 5.6.12).
  sed 's/^v//; s/-/~/' <<<"$1"
fi
