#!/usr/bin/env bash
# Usage: scripts/build-released.sh COMMIT
#
# Builds the server of an earlier commit from the Git history, and prints the path of the binary. The binary is cached in
# bin/released. The exit status is 3 if the history does not contain the commit, as in a shallow clone or a source archive.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=${1:?usage: $0 COMMIT}
program=$PWD/bin/released/$commit/larder

if [ ! -x "$program" ]; then
  if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "commit $commit is not in the Git history; in a shallow clone, run git fetch --unshallow" >&2
    exit 3
  fi
  source_dir=$(mktemp -d)
  trap 'rm -rf "$source_dir"' EXIT
  git archive "$commit" | tar -x -C "$source_dir"
  # -trimpath lets the build cache reuse packages across temporary directories.
  # All suites share the binary, and the Kubernetes scenarios need a static one, so the caller's CGO_ENABLED must not apply.
  CGO_ENABLED=0 "${GO:-go}" -C "$source_dir" build -trimpath -buildvcs=false -tags lockorder -ldflags=-w -o "$program.$$" ./cmd/larder >&2
  mv "$program.$$" "$program"
fi
echo "$program"
