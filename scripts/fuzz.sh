#!/usr/bin/env bash
# Usage: scripts/fuzz.sh DURATION
#
# Runs every fuzz target in turn, each for DURATION, and stops at the first failure.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

duration=${1:?usage: $0 DURATION}
packages=$("$GO" list ./...)
for package in $packages; do
  listing=$("$GO" test -list '^Fuzz' "$package")
  for target in $(echo "$listing" | grep '^Fuzz' || true); do
    echo "=== $package $target"
    "$GO" test -run '^$' -fuzz "^$target\$" -fuzztime "$duration" "$package"
  done
done
