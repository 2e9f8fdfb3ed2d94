#!/usr/bin/env bash
# Runs gofmt, go vet, staticcheck and the tests of internal/lint, which check style and documents.
# It lints the lockorder build, which the other stages of make check use too, so that each package is compiled once.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

unformatted=$(gofmt -l .)
if [ -n "$unformatted" ]; then
  printf 'not formatted with gofmt:\n%s\n' "$unformatted" >&2
  exit 1
fi

staticcheck=$("$GO" tool -n staticcheck)
set -x
"$GO" vet -tags lockorder ./...
"$GO" vet ./internal/lock
"$staticcheck" -tags lockorder ./...
"$staticcheck" ./internal/lock
(cd client && "$GO" vet ./... && "$staticcheck" ./...)
"$GO" test -vet=off -tags lockorder ./internal/lint
