#!/usr/bin/env bash
# Usage: scripts/simulate.sh DURATION [SEED]
#
# Runs the cluster simulator for DURATION, and saves failed runs in bin/simulate. The seeds start at SEED, which defaults to the
# current time. integration/README.md describes the variables SEEDS, FEATURES, JOBS, SHRINK, TRACE, REPLAY and MUTATIONS.
# With a DURATION of 0 and none of them, it only builds bin/simulate.test.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

duration=${1:?usage: $0 DURATION [SEED]}
internal=./integration/simulation/internal

write_overlay() { "$GO" run $internal/overlay "$@" bin/overlay; }
go_test() { "$GO" test -vet=off -overlay bin/overlay/overlay.json "$@"; }

replay=false tags=lockorder
if [ "${REPLAY:-}" != no ] && write_overlay -replay && go_test -tags lockorder,replay $internal/replay; then
  replay=true tags=lockorder,replay
else
  echo "cannot replay: the seeds run on Go's ordinary runtime, and a failure may not repeat" >&2
fi

known_mutations=$(write_overlay -replay=$replay ${MUTATIONS:+-mutations})
if [ "${MUTATIONS:-}" = all ]; then
  MUTATIONS=$known_mutations
fi
for name in ${MUTATIONS:-}; do
  if ! grep -qxF -- "$name" <<<"$known_mutations"; then
    printf 'unknown mutation %s; choose all, or some of:\n%s\n' "$name" "$known_mutations" >&2
    exit 2
  fi
done
go_test -tags $tags -ldflags=-w -c -o bin/simulate.test ./integration/simulation

if [ "${SEEDS:-}" = 1 ] && [ -z "${SHRINK:-}" ]; then
  SHRINK=0
fi
use_memory_tmpdir
LARDER_SIMULATION_SEED=${2:-} LARDER_HISTORY_DIR=bin/simulate exec bin/simulate.test -test.run '^TestSimulate$' -swarm.time "$duration" \
  ${SEEDS:+-swarm.seeds "$SEEDS"} ${FEATURES:+-swarm.features "$FEATURES"} ${JOBS:+-swarm.jobs "$JOBS"} \
  ${SHRINK:+-swarm.shrink "$SHRINK"} ${TRACE:+-swarm.trace} ${MUTATIONS:+-swarm.mutations "$MUTATIONS"}
