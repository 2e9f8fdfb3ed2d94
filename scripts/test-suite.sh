#!/usr/bin/env bash
# Usage: scripts/test-suite.sh SUITE
#
# Runs one test suite. Use it through the Makefile's test-* targets, which build the server and set the environment.
#
# Most suites use the lockorder build, whose mutexes check their order (see lock/lock.go). The race-* suites use the
# production build. Only builds with the race detector use cgo: releases do not, which changes where Pebble allocates memory.
# Timeouts apply to each package. They only exist to end a hung test, so they are generous.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

module=github.com/larder-db/larder

if [ -z "${LARDER_IOREDIS:-}" ] && [ -d bin/node ]; then
  export LARDER_IOREDIS=$PWD/bin/node
fi

# run prints a command and runs it.
run() {
  echo "$*"
  "$@"
}

# go_test skips vet, which scripts/lint.sh runs.
go_test() { run "$GO" test -vet=off "$@"; }

# integration_test runs tests that start servers. Go's test cache does not notice a changed server binary, so it is bypassed.
# Failed tests leave the goroutine dumps of their servers in bin/_artifacts.
integration_test() { go_test -tags lockorder -count=1 -artifacts -outputdir "$PWD/bin" "$@"; }

# use_quick_settings keeps files in memory, and makes property tests draw fewer cases, and always the same.
use_quick_settings() {
  use_memory_tmpdir
  if [ "${LARDER_TEST_ALL:-}" != 1 ]; then
    export RAPID_SEED=${RAPID_SEED:-1} RAPID_CHECKS=${RAPID_CHECKS:-40}
  fi
}

# quick_test runs unit tests for make test. Its suites use the same flags, so that Go's test cache runs each package once.
quick_test() { go_test -tags lockorder -p 4 -parallel 16 -timeout 20m "$@"; }

# unit_packages lists all packages except the integration tests and the root package, whose tests are part of the lint.
# The order is reversed so that the slow packages under server start early.
unit_packages() {
  "$GO" list ./... | grep -vE "^$module(/integration(/.*)?)?\$" | sort -r
}

# concurrent_packages lists the unit packages that use locks or atomics and that start goroutines, in code or in tests.
concurrent_packages() {
  local format='{{range .Imports}}{{if eq . "sync" "sync/atomic" "'$module'/lock"}}{{println $.ImportPath}}{{end}}{{end}}'
  local package
  "$GO" list -f "$format" ./... | sort -u | grep -v "^$module/integration" | while read -r package; do
    if grep -qE 'go func|^[[:space:]]+go [a-zA-Z.]+\(|\.Go\(|\.Parallel\(\)' ".${package#"$module"}"/*.go; then
      echo "$package"
    fi
  done
}

# go_race runs a go subcommand with the race detector if that is available, and without it otherwise.
go_race() {
  if has_c_compiler; then
    CGO_ENABLED=1 run "$GO" "$1" -race "${@:2}"
  else
    echo "no C compiler: running without the race detector" >&2
    run "$GO" "$@"
  fi
}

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
  run "$GO" build -race -o bin/race/ ./cmd/larder
  export LARDER_PROGRAM=$PWD/bin/race/larder
}

# deploy_digest prints a hash of the names and contents of the files that the slow tests of deploy/test cover.
deploy_digest() {
  local files
  files=$(git ls-files --cached --others --exclude-standard -- deploy server/console Dockerfile .dockerignore ':!deploy/test/passed.sum' |
    LC_ALL=C sort) || return
  { echo "$files" && git hash-object --stdin-paths <<<"$files"; } | git hash-object --stdin
}

# shellcheck disable=SC2086 # Lists of import paths are split into words on purpose.
case ${1:-} in
storage)
  # These need only Go and compile first, so a new machine shows results while the tools are installed.
  use_quick_settings
  quick_test ./engine/front ./aof
  ;;
packages)
  # Each package runs once, the concurrent ones with the race detector. The packages named below are too slow for that, or
  # gain little from it, and are left to race-unit. The history suite still runs their code in a server with the race
  # detector. Many tests mostly wait, so the parallelism exceeds the number of CPUs.
  use_quick_settings
  unraced='server(/certs|/config|/recovery)?|aof|cluster|backup|lardertest|snapshot|engine(/.*)?|internal/search/(vector|replica)|benchmarks|cmd/.*|internal/test/.*'
  raced=$(concurrent_packages | grep -vxE "$module/($unraced)")
  others=$(unit_packages | grep -vxF -e "$raced" -e "$module/server")
  quick_test "$module/server" $others
  go_race test -vet=off -tags lockorder -p 4 -timeout 20m $raced
  ;;
unit)
  packages=$(unit_packages)
  go_test -tags lockorder -timeout 60m $packages
  ;;
processes)
  integration_test -timeout 25m -parallel 4 ./integration ./integration/invalidation ./integration/nodes
  ;;
history)
  go_race build -tags lockorder -ldflags=-w -o bin/race-lockorder/ ./cmd/larder
  export LARDER_PROGRAM=$PWD/bin/race-lockorder/larder
  integration_test -timeout 25m ./integration/history
  ;;
simulation)
  use_memory_tmpdir
  integration_test -timeout 25m ./integration/simulation ./integration/bounds
  ;;
integration)
  packages=$("$GO" list ./integration/... | grep -vxF "$module/integration/bounds")
  integration_test -timeout 120m $packages
  ;;
bounds)
  integration_test -timeout 180m ./integration/bounds
  ;;
upgrade)
  LARDER_TEST_ALL=1 integration_test -timeout 25m -v -run '^TestRollingUpgrade|^TestRollback|OfReleases$' ./integration
  ;;
platforms)
  run scripts/build-platforms.sh
  LARDER_PLATFORMS=$PWD/bin/platforms integration_test -timeout 45m -v -run '^TestPlatforms' ./integration
  ;;
client)
  cd client
  go_test -count=1 -timeout 15m ./...
  ;;
deploy)
  digest=$(deploy_digest) || digest= # outside a Git checkout, everything runs
  # The digest omits the Go code, so it excuses no test in make test-all, or in the workflow of a release.
  if [ "${LARDER_TEST_ALL:-}" != 1 ] && [ "${LARDER_TEST_RELEASE:-}" != 1 ] && [ -n "$digest" ] && grep -qsxF "$digest" deploy/test/passed.sum; then
    echo "deploy, server/console and Dockerfile match deploy/test/passed.sum: running only the quick tests of deploy/test"
    cd deploy/test
    go_test -tags quick -count=1 -timeout 15m ./...
  else
    staticcheck=$("$GO" tool -n staticcheck)
    cd deploy/test
    run "$GO" vet ./...
    run "$staticcheck" ./...
    go_test -count=1 -timeout 60m ./...
    if [ "${CI:-}" = true ] && [ -n "$digest" ]; then # otherwise the browser and package tests may have been skipped
      echo "$digest" >passed.sum
      echo "commit deploy/test/passed.sum, so that make test skips the slow tests until these files change"
    fi
  fi
  ;;
race-unit)
  # The detector needs each concurrent path, and gains little from more inputs to the same path. So all tests run, but the
  # randomized and exhaustive ones in their short form. The unit suite runs their full form, on the disk.
  require_race_detector
  use_memory_tmpdir
  export LARDER_TEST_SIZE=${LARDER_TEST_SIZE:-short}
  [ "$LARDER_TEST_SIZE" != short ] || export RAPID_CHECKS=${RAPID_CHECKS:-20}
  packages=$(concurrent_packages)
  go_test -race -timeout 90m $packages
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
  go_test -race -count=1 -timeout 45m -run HistoryOf ./integration/history
  ;;
race-client)
  require_race_detector
  cd client
  go_test -race -count=1 -timeout 30m ./...
  ;;
*)
  echo "$0: unknown suite '${1:-}'" >&2
  exit 2
  ;;
esac
