#!/usr/bin/env bash
# Builds a release into dist/: for each platform an archive with the program, for
# linux a Debian package too, and SHA256SUMS over all. The version is $VERSION, which
# a source archive needs; otherwise the tag, or the commit where there is none.
#
#   packaging/release.sh linux/amd64 darwin/arm64
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

in_clone=true
scripts/need-git.sh 2>/dev/null || in_clone=false
ldflags='-s -w'
if [[ -n ${VERSION:-} ]]; then
  version=v${VERSION#v}
  if [[ ! $version =~ ^v[0-9]+\.[0-9]+(\.[0-9]+)?([-+][0-9A-Za-z.]+)*$ ]]; then
    echo "release: $VERSION is not a version such as v1.2.3 or v1.2.3-rc.1" >&2
    exit 1
  fi
  ldflags+=" -X github.com/musterhq/muster/internal/buildversion.tag=$version"
elif $in_clone; then
  version=$(git describe --tags --match 'v[0-9]*' --always --dirty)
else
  echo "release: git cannot tell the version here; name it, as in: make release VERSION=v1.2.3" >&2
  exit 1
fi

umask 022
rm -rf dist
mkdir dist
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# copy_manual copies docs/ to $work. Links to the rest of the repository become URLs.
copy_manual() {
  local page repository=https://github.com/musterhq/muster/blob/main
  cp -R docs "$work/docs"
  chmod -R u=rwX,go=rX "$work/docs"
  for page in docs/*.md; do sed "s#](\.\./#]($repository/#g" "$page" >"$work/$page"; done
  for page in docs/*/*.md; do sed "s#](\.\./\.\./#]($repository/#g" "$page" >"$work/$page"; done
}

# package ARCH builds a Debian package around the program in $work.
package() {
  local root=$work/deb number name
  number=$(packaging/deb/version.sh "$version")
  # GitHub renames a released file whose name has a tilde, and SHA256SUMS would then not list it.
  [[ $version == v* ]] && name=${version#v} || name=$number
  rm -rf "$root"
  install -D -m 0755 "$work/muster" "$root/usr/bin/muster"
  install -D -m 0755 "$work/muster-ingress" "$root/usr/bin/muster-ingress"
  for unit in examples/systemd/*.service; do
    install -d "$root/lib/systemd/system"
    sed 's#/usr/local/bin/muster#/usr/bin/muster#' "$unit" >"$root/lib/systemd/system/$(basename "$unit")"
  done
  install -D -m 0644 -t "$root/usr/share/muster" packaging/deb/{server,secrets}.yaml examples/systemd/{relay,agent,gateway}.yaml
  install -D -m 0644 LICENSE "$root/usr/share/doc/muster/copyright"
  cp -R "$work/THIRD_PARTY_NOTICES" "$work/docs" "$root/usr/share/doc/muster"
  install -D -m 0644 examples/systemd/server.yaml "$root/usr/share/doc/muster/examples/cluster-server.yaml"
  install -D -m 0644 examples/alerts.yaml "$root/usr/share/doc/muster/examples/alerts.yaml"
  install -D -m 0755 -t "$root/usr/share/doc/muster/examples" examples/acme-nsupdate.sh
  install -D -m 0644 -t "$root/usr/share/doc/muster/examples/grafana" examples/grafana/*.json
  install -D -m 0755 -t "$root/DEBIAN" packaging/deb/{postinst,prerm,postrm}
  cat >"$root/DEBIAN/control" <<CONTROL
Package: muster
Version: $number
Architecture: $1
Maintainer: The muster maintainers <maintainers@muster.invalid>
Depends: passwd, procps
Recommends: ca-certificates
Suggests: age
Section: net
Priority: optional
Description: control plane for groups of API gateways
 Keeps the configuration of gateway groups in a replicated log and pushes what
 changed to every Envoy and embedded gateway of the group.
CONTROL
  dpkg-deb --build --root-owner-group "$root" "dist/muster_${name}_$1.deb" >/dev/null
}

copy_manual
for platform in "$@"; do
  os=${platform%/*} arch=${platform#*/}
  echo "$platform"
  CGO_ENABLED=0 GOOS=$os GOARCH=$arch go build -buildvcs="$in_clone" -trimpath -ldflags "$ldflags" -o "$work/muster" ./cmd/muster
  CGO_ENABLED=0 GOOS=$os GOARCH=$arch go -C ingress build -buildvcs="$in_clone" -trimpath -ldflags "$ldflags" -o "$work/muster-ingress" ./cmd/muster-ingress
  GOOS=$os GOARCH=$arch packaging/notices.sh >"$work/THIRD_PARTY_NOTICES"
  tar -C "$work" -czf "dist/muster_${version}_${os}_$arch.tar.gz" --owner=0 --group=0 \
    muster muster-ingress THIRD_PARTY_NOTICES docs -C "$PWD" LICENSE README.md
  if [[ $os == linux ]] && command -v dpkg-deb >/dev/null; then
    package "$arch"
  fi
done
(cd dist && sha256sum -- * >"$work/sums" && mv "$work/sums" SHA256SUMS && cat SHA256SUMS)
