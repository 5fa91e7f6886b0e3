#!/usr/bin/env bash
# Prints the licences and notices of the software in the programs: the modules that they link for GOOS and GOARCH,
# Go's standard library and the console's libraries. Fails if a module has no licence file.
#
#   packaging/notices.sh [PROGRAM_DIRECTORY...]    by default muster and muster-ingress
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export LC_ALL=C CGO_ENABLED=0
shopt -s nocasematch

(($#)) || set -- cmd/muster ingress/cmd/muster-ingress
own_module=$(go list -m)
rule='================================================================================'

# linked_directories PROGRAM... prints the module, version, import path and directory of each linked package, and of
# its parents in the module: code that a module has copied keeps its licence in a subdirectory.
linked_directories() {
  local program module version package dir
  for program in "$@"; do
    go -C "$program" list -deps -f '{{if .Module}}{{.Module.Path}} {{or .Module.Version "-"}} {{.ImportPath}} {{.Dir}}{{end}}' || exit
  done | while read -r module version package dir; do
    [[ $module != "$own_module" && $module != "$own_module"/* ]] || continue
    while [[ $package == "$module"/* ]]; do
      echo "$module $version $package $dir"
      package=${package%/*} dir=${dir%/*}
    done
    echo "$module $version $package $dir"
  done
}

# print_files TITLE DIRECTORY prints the licences and notices in a directory, and sets has_licence.
print_files() {
  local file
  has_licence=false
  for file in "$2"/*; do
    [[ -f $file && -s $file ]] || continue
    case ${file##*/} in
      *.go | *.sh) continue ;;
      licen[cs]e* | unlicense* | copying*) has_licence=true ;;
      notice* | patents* | copyright*) ;;
      *) continue ;;
    esac
    printf '\n%s\n%s: %s\n\n' "$rule" "$1" "${file##*/}"
    cat "$file"
  done
}

directories=$(linked_directories "$@" | sort -u)

cat <<'TEXT'
muster and muster-ingress include the following software. The source code of each Go module is available at
the address that is its name, and with "go mod download MODULE@VERSION".
TEXT

title="The Go standard library $(go env GOVERSION)"
print_files "$title" "$(go env GOROOT)"
# Some distributions move the licence out of GOROOT. The Go project's modules have the same one.
$has_licence || print_files "$title" "$(go list -m -f '{{.Dir}}' golang.org/x/sys)"
$has_licence || { echo "notices: Go's licence file is missing" >&2; exit 1; }

while read -r module version package dir; do
  print_files "$package $version" "$dir"
  if [[ $package == "$module" ]] && ! $has_licence; then
    echo "notices: the module $module has no licence file in $dir" >&2
    exit 1
  fi
done <<<"$directories"

printf '\n%s\n' "$rule"
cat server/internal/console/dist/licenses.txt
