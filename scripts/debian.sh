#!/usr/bin/env bash
# Installs the Debian packages whose programs are missing. Needs root or sudo only then.
#
#   scripts/debian.sh PROGRAM:PACKAGE...
#
# For a package without a program, PROGRAM is the absolute path of one of its files.
set -euo pipefail

missing=()
for pair in "$@"; do
  [[ $pair == /* && -e ${pair%%:*} ]] || PATH=$PATH:/usr/sbin:/sbin command -v "${pair%%:*}" >/dev/null || missing+=("${pair##*:}")
done
((${#missing[@]})) || exit 0

root=()
[[ $(id -u) == 0 ]] || root=(sudo -n)
if ! command -v apt-get >/dev/null || ! "${root[@]}" true; then
  echo "missing: ${missing[*]}; install them, or run as root on a system with apt" >&2
  exit 1
fi
"${root[@]}" apt-get update -qq
"${root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}"
