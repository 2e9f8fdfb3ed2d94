#!/usr/bin/env bash
# Publishes the release that "make release" has built in bin/release, or in $OUT. The release workflow runs the steps in this order:
#
#   scripts/publish.sh check TAG     verify that the tag, the server's version and the changelog agree; needs no build
#   scripts/publish.sh prepare TAG   add the chart and its checksum, and write the release notes
#   scripts/publish.sh push TAG      push the image for amd64 and arm64, and the chart
#   scripts/publish.sh announce TAG  create the GitHub release, with all files
#
# $REGISTRY is a registry's host and a namespace. The image becomes $REGISTRY/larder, and the chart $REGISTRY/charts/larder.
# $SOURCE_URL is the repository's web address, for links in the release notes.
# With DRY_RUN=1, commands that would publish something are printed instead.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

out=${OUT:-bin/release}
version=$(sed -n 's/^const Version = "\(.*\)"$/\1/p' server/node/version.go)
image=${REGISTRY:-}/larder:$version
chart=larder-$version.tgz
notes=$out/NOTES.md

fail() {
  echo "publish: $*" >&2
  exit 1
}

# publish runs a command that has effects outside this machine.
publish() {
  if [ -n "${DRY_RUN:-}" ]; then echo "$*"; else "$@"; fi
}

# changelog prints this version's section of CHANGELOG.md, without its heading.
changelog() {
  awk -v version="$version" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md
}

check() {
  [ "$tag" = "v$version" ] || fail "the tag is $tag, but server/node/version.go has version $version"
  [[ ${REGISTRY:-} =~ ^[a-z0-9.:-]+(/[a-z0-9._-]+)+$ ]] || fail "set REGISTRY to HOST/NAMESPACE, in lower case"
  [ "$(awk '/^## / { print $2; exit }' CHANGELOG.md)" = "$version" ] || fail "the first section of CHANGELOG.md is not for version $version"
  # A tag cannot be taken back once its image is pushed, and the archives contain these files.
  if [ -z "${DRY_RUN:-}" ] && grep -qE '^## .*\(unreleased\)|is not released yet' CHANGELOG.md README.md; then
    fail "CHANGELOG.md or README.md still calls version $version unreleased"
  fi
  grep -qx "version: $version" deploy/chart/Chart.yaml || fail "deploy/chart/Chart.yaml does not have version $version"
}

# verify_files fails unless SHA256SUMS lists the named files, and all of its files are intact.
verify_files() {
  local name
  for name in "$@"; do
    awk '{ print $2 }' "$out/SHA256SUMS" | grep -Fx "$name" >/dev/null || fail "$out/SHA256SUMS does not list $name"
  done
  (cd "$out" && sha256sum --check --quiet SHA256SUMS) || fail "files in $out do not match SHA256SUMS"
}

prepare() {
  verify_files "larder_${version}"_linux_{amd64,arm64}.tar.gz
  # The packaged chart pulls the published image, so that it installs without any values.
  cp -RL deploy/chart "$work/larder"
  sed -i -e "s|^  repository: larder\$|  repository: ${image%:*}|" -e '/^# Build the image with the Dockerfile/d' "$work/larder/values.yaml"
  helm template larder "$work/larder" >"$work/manifests"
  grep -qF "image: \"$image\"" "$work/manifests" || fail "the chart does not use the image $image"
  helm package --destination "$out" "$work/larder"
  # Only the chart is added, so that a file from an earlier build gets no checksum.
  { awk -v chart="$chart" '$2 != chart' "$out/SHA256SUMS" && (cd "$out" && sha256sum "$chart"); } >"$work/SHA256SUMS"
  cp "$work/SHA256SUMS" "$out/SHA256SUMS"

  {
    # Relative links do not work on a release's page.
    changelog | sed -E "s|\]\(([^):#]+)(#[^)]*)?\)|](${SOURCE_URL:+$SOURCE_URL/blob/$tag/}\1\2)|g"
    printf '### Image and chart\n\n    docker pull %s\n    helm install larder oci://%s/charts/larder --version %s\n' "$image" "$REGISTRY" "$version"
  } >"$notes"
}

push() {
  verify_files "larder_${version}"_linux_{amd64,arm64}.tar.gz "$chart"
  local arch name
  # A distributed binary must come with the licences of the code that it contains.
  { cat Dockerfile && echo 'COPY --from=build /LICENSE /LICENSE'; } >"$work/Dockerfile"
  for arch in amd64 arm64; do
    # This directory replaces the Dockerfile's build stage, so the image has the same binary as the archive.
    name=larder_${version}_linux_$arch
    tar -C "$work" -xzf "$out/$name.tar.gz" "$name/larder" "$name/LICENSE"
    install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$work/$name/etc/ssl/certs/ca-certificates.crt"
    publish docker buildx build --file "$work/Dockerfile" --platform "linux/$arch" --build-context "build=$work/$name" \
      --tag "$image-$arch" --push --label "org.opencontainers.image.version=$version" \
      --label "org.opencontainers.image.revision=$(git rev-parse HEAD)" .
  done
  publish docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
  publish helm push "$out/$chart" "oci://$REGISTRY/charts"
}

announce() {
  verify_files "larder_${version}"_{linux,darwin}_{amd64,arm64}.tar.gz "larder_${version}"_{amd64,arm64}.deb "$chart"
  publish gh release create "$tag" --verify-tag --title "Larder $version" --notes-file "$notes" \
    "$out/larder_${version}"_* "$out/$chart" "$out/SHA256SUMS"
}

[[ $# = 2 && $1 =~ ^(check|prepare|push|announce)$ ]] || fail "usage: scripts/publish.sh check|prepare|push|announce TAG"
tag=$2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
check
case $1 in
prepare) prepare ;;
push) push ;;
announce) announce ;;
esac
