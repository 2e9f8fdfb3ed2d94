#!/usr/bin/env bash
# Usage: scripts/simulate.sh DURATION [SEED]
#
# Runs the cluster simulator for DURATION, saves failed runs in bin/simulate, and prints the pairs of features that
# no seed has covered.
# It starts one single-threaded process per CPU, because Go's scheduler has less overhead that way. The first process
# starts at SEED, which defaults to the current time. Each further process starts a billion seeds later.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

duration=${1:?usage: $0 DURATION [SEED]}
first_seed=${2:-$(date +%s)}

mkdir -p bin
export LARDER_SIMULATION_COVERAGE=$PWD/bin/simulate.features
: >"$LARDER_SIMULATION_COVERAGE"
"$GO" test -vet=off -tags lockorder -c -o bin/simulate.test ./integration/simulation
use_memory_tmpdir

pids=()
trap 'kill "${pids[@]}" 2>/dev/null; exit 130' INT TERM # Background jobs of a script ignore Ctrl-C.
cpus=$(getconf _NPROCESSORS_ONLN)
for ((i = 0; i < cpus; i++)); do
  GOMAXPROCS=1 LARDER_SIMULATION_TIME=$duration LARDER_SIMULATION_SEED=$((first_seed + i * 1000000000)) \
    LARDER_HISTORY_DIR=$PWD/bin/simulate bin/simulate.test -test.run '^TestSimulate$' -test.timeout 0 &
  pids+=($!)
done

status=0
for pid in "${pids[@]}"; do
  wait "$pid" || status=1
done
bin/simulate.test -test.run '^TestPrintCoverage$' | grep -vx PASS
exit $status
