#!/usr/bin/env bash
# Builds a release in bin/release, or in $OUT: an archive for each of $TARGETS, a Debian package for each Linux target, and SHA256SUMS.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
targets=${TARGETS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64}
version=$(sed -n 's/^const Version = "\(.*\)"$/\1/p' server/node/version.go)
if [[ $targets == *linux/* ]] && ! command -v dpkg-deb >/dev/null; then
  echo "the Debian packages need dpkg-deb: install dpkg, or leave Linux out of TARGETS" >&2
  exit 1
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/out"

for target in $targets; do
  export GOOS=${target%/*} GOARCH=${target#*/}
  name=larder_${version}_${GOOS}_$GOARCH
  mkdir -p "$work/$name"/{bin,deploy}
  CGO_ENABLED=0 $go build -pgo=cmd/larder/release.pgo -trimpath -ldflags='-s -w' -o "$work/$name/larder" ./cmd/larder
  # With this link, the README's commands work as they do in a checkout.
  ln -s ../larder "$work/$name/bin/larder"
  cp -R README.md CHANGELOG.md SECURITY.md docs "$work/$name"
  # The manual also links to design pages and examples outside docs.
  grep -oh '](\.\./[^)#]*' docs/*.md | cut -c6- | sort -u | tar -cf - -T - | tar -C "$work/$name" -xf -
  cp deploy/{larder.conf,larder.service,alerts.yml,grafana.json} "$work/$name/deploy"
  deploy/licences.sh >"$work/$name/LICENSE"
  tar -C "$work" --owner=0 --group=0 --numeric-owner -czf "$work/out/$name.tar.gz" "$name"
  if [ "$GOOS" = linux ]; then PROGRAM=$work/$name/larder OUT=$work/out deploy/package.sh; fi
done

(cd "$work/out" && sha256sum larder_* >SHA256SUMS)
out=${OUT:-bin/release}
mkdir -p "$out"
mv "$work"/out/* "$out"
cat "$out/SHA256SUMS"
