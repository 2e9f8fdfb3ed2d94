#!/usr/bin/env bash
# Usage: scripts/run-stages.sh TARGET...
#
# Runs each Make target in turn, even if earlier ones failed, and prints a summary with their durations.
# The exit status is 1 if any target failed. An interrupt prints the summary so far.
set -uo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

: "${1:?usage: $0 TARGET...}"
summary=
failed=

duration() { printf '%dm%02ds' $(($1 / 60)) $(($1 % 60)); }

print_summary() {
  printf '\n=== Summary\n%s' "$summary"
  printf '%-22s %-6s %8s\n' total "" "$(duration $SECONDS)"
}

trap 'print_summary; echo "interrupted during $stage"; exit 130' INT TERM

for stage in "$@"; do
  printf '\n=== %s: started at %s\n' "$stage" "$(date +%T)"
  started=$SECONDS
  result=ok
  if ! "${MAKE:-make}" --no-print-directory "$stage"; then
    result=FAILED
    failed="$failed $stage"
  fi
  elapsed=$(duration $((SECONDS - started)))
  echo "=== $stage: $result after $elapsed"
  summary+=$(printf '%-22s %-6s %8s' "$stage" $result "$elapsed")$'\n'
done

print_summary
if [ -n "$failed" ]; then
  echo "to repeat the failed stages: make test-all STAGES='${failed# }'"
  exit 1
fi
