#!/usr/bin/env bash
# Usage: scripts/test-suite.sh SUITE
#
# Runs one test suite. Use it through the Makefile's test-* targets, which build the server and set the environment.
#
# Most suites use the lockorder build, whose mutexes check their order (see internal/lock/lock.go). Those of make test and most race-*
# suites use the production build.
# Only builds with the race detector use cgo: releases do not, which changes where Pebble allocates memory.
# Timeouts apply to each package. They only exist to end a hung test, so they are generous.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

module=github.com/larder-db/larder
suite=${1:-}
bin=$PWD/bin
mkdir -p "$bin/results"

if [ -z "${LARDER_IOREDIS:-}" ] && [ -d bin/node ]; then
  export LARDER_IOREDIS=$PWD/bin/node
fi

# run prints a command and runs it.
run() {
  echo "$*"
  "$@"
}

# go_test skips vet, which scripts/lint.sh runs, and lets the compiler collect garbage less often than the tests.
# If record_results was called, it adds the results to that file. With MEASURE=1 they include the CPU time of each test binary.
# That is optional because -exec disables Go's test cache.
results=
go_test() {
  local flags=(-vet=off -toolexec 'env GOGC=400')
  if [ -z "$results" ]; then
    run "$GO" test "${flags[@]}" "$@"
    return
  fi
  if [ "${MEASURE:-}" = 1 ]; then
    flags+=(-exec "'$bin/testreport' measure")
  fi
  "$GO" test "${flags[@]}" -json "$@" | "$bin/testreport" record "$results"
}

# record_results makes go_test keep the suite's results, from which make test and make check list the skipped tests.
record_results() {
  results=$bin/results/$suite.json
  echo '[]' >"$results"
}

# allow_missing_programs makes tests skip instead of fail if a program is missing, in CI too. make test needs only Go.
allow_missing_programs() { [ "${LARDER_TEST_ALL:-}" = 1 ] || unset CI; }

# process_test runs tests that start servers. Go's test cache does not notice a changed server binary, so it is bypassed.
# Failed tests leave the goroutine dumps of their servers in bin/_artifacts.
process_test() { go_test -count=1 -artifacts -outputdir "$bin" "$@"; }

# integration_test is process_test with lock checks.
integration_test() { process_test -tags lockorder "$@"; }

# use_quick_settings keeps files in memory, and makes property tests draw fewer cases, and always the same.
use_quick_settings() {
  use_memory_tmpdir
  if [ "${LARDER_TEST_ALL:-}" != 1 ]; then
    export RAPID_SEED=${RAPID_SEED:-1} RAPID_CHECKS=${RAPID_CHECKS:-40}
  fi
}

# quick_test runs unit tests for make test and make check. Many of them mostly wait, so the parallelism exceeds the number of CPUs.
quick_test() { go_test -p 4 -parallel 16 -timeout 20m "$@"; }

# unit_packages lists all packages except the integration tests and internal/lint, which checks style and documents.
# The slowest package is first, and the order of the others is reversed so that the slow packages under server start early.
unit_packages() {
  echo "$module/server"
  "$GO" list ./... | grep -vE "^$module/(server|internal/lint|integration(/.*)?)\$" | sort -r
}

# concurrent_packages lists the unit packages that use locks or atomics and that start goroutines, in code or in tests.
concurrent_packages() {
  local format='{{range .Imports}}{{if eq . "sync" "sync/atomic" "'$module'/internal/lock"}}{{println $.ImportPath}}{{end}}{{end}}'
  local package
  "$GO" list -f "$format" ./... | sort -u | grep -v "^$module/integration" | while read -r package; do
    if grep -qE 'go func|^[[:space:]]+go [a-zA-Z.]+\(|\.Go\(|\.Parallel\(\)' ".${package#"$module"}"/*.go; then
      echo "$package"
    fi
  done
}

# With cgo, Pebble would compile zstd in C, which takes minutes. The tag pebblegozstd selects the Go library, which releases use.
race=(-race -tags pebblegozstd)
race_lockorder=(-race -tags "lockorder,pebblegozstd")

# require_race_detector skips the suite if there is no C compiler. In CI the suite runs anyway, and fails.
require_race_detector() {
  if [ -z "${CI:-}" ] && ! has_c_compiler; then
    echo "no C compiler: skipping the tests with the race detector"
    exit 0
  fi
  export CGO_ENABLED=1
}

# use_race_server builds the server with the race detector, and makes tests start that binary.
use_race_server() {
  run "$GO" build "${race[@]}" -o bin/race/ ./cmd/larder
  export LARDER_PROGRAM=$PWD/bin/race/larder
}

# shellcheck disable=SC2086 # Lists of import paths are split into words on purpose.
case $suite in
storage)
  use_quick_settings
  quick_test -tags lockorder ./engine/front ./aof
  ;;
packages)
  record_results
  allow_missing_programs
  use_quick_settings
  packages=$(unit_packages)
  quick_test -short $packages "$module/internal/lint"
  quick_test -short -tags lockorder ./internal/lock # has no tests without the tag
  ;;
lockorder)
  # scripts/lint.sh tests internal/lint.
  record_results
  allow_missing_programs
  use_quick_settings
  packages=$(unit_packages)
  quick_test -tags lockorder $packages
  ;;
smoke)
  # These tests of the processes suite need only Go.
  record_results
  process_test -short -timeout 15m -parallel 4 ./integration \
    -run '^Test(ClientLibrary|KillUnderLoad|CountersSurviveKills|FailoverKeepsAcknowledgedWrites|RestoreToRestorePoint|BackupInObjectStore)$'
  process_test -short -timeout 15m ./integration/paths
  ;;
replies)
  record_results
  quick_test -tags lockorder -count=1 -run '^TestTablesMatch' ./engine/command
  ;;
race-packages)
  # The packages named below are too slow for the race detector, or gain little from it, and are left to race-unit. The history
  # suite still runs their code in a server with the race detector.
  record_results
  require_race_detector
  use_quick_settings
  unraced='server(/certs|/config|/recovery)?|aof|cluster(/.*)?|backup|lardertest|snapshot|engine(/.*)?|search/(vector|replica)|benchmarks|cmd/.*|internal/test/.*'
  raced=$(concurrent_packages | grep -vxE "$module/($unraced)")
  go_test "${race_lockorder[@]}" -p 4 -timeout 20m $raced
  ;;
unit)
  packages=$(unit_packages)
  go_test -tags lockorder -timeout 60m $packages
  ;;
processes)
  record_results
  integration_test -timeout 25m -parallel 4 ./integration ./integration/invalidation ./integration/nodes
  ;;
history)
  record_results
  if has_c_compiler; then
    CGO_ENABLED=1 run "$GO" build "${race_lockorder[@]}" -o bin/race-lockorder/ ./cmd/larder
  else
    echo "no C compiler: running without the race detector" >&2
    run "$GO" build -tags lockorder -o bin/race-lockorder/ ./cmd/larder
  fi
  export LARDER_PROGRAM=$PWD/bin/race-lockorder/larder
  integration_test -timeout 25m ./integration/history
  ;;
simulation)
  use_memory_tmpdir
  integration_test -timeout 25m ./integration/simulation ./integration/simulation/internal/overlay ./integration/bounds ./integration/paths
  ;;
integration)
  packages=$("$GO" list ./integration/... | grep -vxF "$module/integration/bounds")
  integration_test -timeout 120m $packages
  ;;
bounds)
  integration_test -timeout 180m ./integration/bounds
  ;;
upgrade)
  LARDER_TEST_ALL=1 integration_test -timeout 25m -v -run '^TestRollingUpgrade|^TestRollback|^TestFullStop|OfReleases$' ./integration
  ;;
platforms)
  run scripts/build-platforms.sh
  LARDER_PLATFORMS=$PWD/bin/platforms integration_test -timeout 45m -v -run '^TestPlatforms' ./integration
  ;;
short-client)
  record_results
  allow_missing_programs
  cd client
  go_test -short -count=1 -timeout 15m ./...
  ;;
client)
  record_results
  allow_missing_programs
  cd client
  go_test -count=1 -timeout 15m ./...
  ;;
deploy)
  record_results
  cd deploy/test
  go_test -count=1 -timeout 60m ./...
  ;;
race-unit)
  # The detector needs each concurrent path, and gains little from more inputs to the same path. So all tests run, but the
  # randomized and exhaustive ones in their short form. The unit suite runs their full form, on the disk.
  require_race_detector
  use_memory_tmpdir
  export LARDER_TEST_SIZE=${LARDER_TEST_SIZE:-short}
  [ "$LARDER_TEST_SIZE" != short ] || export RAPID_CHECKS=${RAPID_CHECKS:-20}
  packages=$(concurrent_packages)
  go_test "${race[@]}" -timeout 90m $packages
  ;;
race-processes)
  require_race_detector
  use_race_server
  # Only the server has the detector, so the tests share the build of the other suites.
  CGO_ENABLED=0 LARDER_STEPS=10000 integration_test -timeout 45m -run 'KillUnderLoad|Random|ClientLibrary|ShutdownKeeps' ./integration
  ;;
race-history)
  require_race_detector
  use_race_server
  go_test "${race[@]}" -count=1 -timeout 45m -run HistoryOf ./integration/history
  ;;
race-client)
  require_race_detector
  cd client
  go_test -race -count=1 -timeout 30m ./...
  ;;
*)
  echo "$0: unknown suite '$suite'" >&2
  exit 2
  ;;
esac
