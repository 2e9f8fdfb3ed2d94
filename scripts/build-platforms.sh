#!/usr/bin/env bash
# Usage: scripts/build-platforms.sh
#
# Builds the servers that make test-platforms compares with the usual one, in bin/platforms. It needs Linux on amd64.
#
#   arm64      runs arm64.bin under QEMU
#   amd64-v3   is built with GOAMD64=v3, and by the toolchain $NEWER_GO if that is set, to try a future release of Go
set -euo pipefail
cd "$(dirname "$0")/.."

if ! qemu=$(command -v qemu-aarch64 || command -v qemu-aarch64-static); then
  echo "qemu-aarch64 is missing: install the package qemu-user" >&2
  exit 1
fi

export CGO_ENABLED=0
dir=$PWD/bin/platforms
GOARCH=arm64 "${GO:-go}" build -ldflags=-w -o "$dir/arm64.bin" ./cmd/larder
GOTOOLCHAIN=${NEWER_GO:-${GOTOOLCHAIN:-}} GOAMD64=v3 "${GO:-go}" build -ldflags=-w -o "$dir/amd64-v3" ./cmd/larder

# QEMU tracks every reserved page, so -R limits the address space.
printf '#!/usr/bin/env bash\nexec %q -R 64G %q "$@"\n' "$qemu" "$dir/arm64.bin" >"$dir/arm64"
chmod +x "$dir/arm64"
