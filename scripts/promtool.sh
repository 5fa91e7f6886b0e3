#!/usr/bin/env bash
# Extracts promtool from the distribution's package to the given path. Installing the package would
# also start a Prometheus server.
set -euo pipefail

target=$(realpath -m "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# Own package lists need no root. Newer distributions have a separate package.
mkdir -p lists/partial
apt=(apt-get -qq -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" -o APT::Sandbox::User="$(id -un)")
"${apt[@]}" update
"${apt[@]}" download promtool 2>/dev/null || "${apt[@]}" download prometheus
dpkg-deb --extract ./*.deb root
install -D root/usr/bin/promtool "$target"
