#!/usr/bin/env bash
# Prints Larder's licence, then the licences and notices of all code that the binary for $GOOS and $GOARCH contains.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
cat LICENSE
for licence in server/internal/console/page/vendor/*.LICENSE.txt; do
  name=${licence##*/}
  printf '\n%s, part of the console:\n\n' "${name%.LICENSE.txt}"
  cat "$licence"
done
# Some distributions install Go without this file.
if licence=$($go env GOROOT)/LICENSE && [ -f "$licence" ]; then
  printf '\nThe Go standard library:\n\n'
  cat "$licence"
fi
CGO_ENABLED=0 $go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}' ./cmd/larder | sort -u |
  while read -r module version dir; do
    case $module in '' | github.com/larder-db/larder/*) continue ;; esac
    files=$(find "$dir" -maxdepth 1 -type f \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' \) ! -name '*.go' | sort)
    if [ -z "$files" ]; then
      echo "$module $version has no licence file in $dir" >&2
      exit 1
    fi
    printf '\n%s %s, whose source is available with "go mod download %s@%s":\n\n' "$module" "$version" "$module" "$version"
    while read -r file; do cat "$file"; done <<<"$files"
  done
