#!/usr/bin/env bash
# Usage: scripts/profile.sh
#
# Records cmd/larder/release.pgo, the CPU profile with which release builds are optimized. That takes about three minutes on an idle machine.
# It needs redis-server, redis-benchmark, redis-cli, curl, and two free ports from $PORT on (default 16379).
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

port=${PORT:-16379}
admin=http://127.0.0.1:$((port + 1))
output=$PWD/cmd/larder/release.pgo
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || { kill -KILL "$server"; wait "$server" 2>/dev/null; } || true; rm -rf "$work"' EXIT

CGO_ENABLED=0 "$GO" build -trimpath -o "$work" ./cmd/larder ./benchmarks
pprof=$("$GO" tool -n pprof)
cd "$work"

# The workloads of applications, in memory.
./benchmarks -only profile -larder ./larder -dir . -profile-dir profiles >/dev/null

# Replication, for clients that wait for each reply.
./benchmarks -only profile -peers-nodes 3 -peers-match ordinary -larder ./larder -dir . -profile-dir profiles >/dev/null

# Data beyond memory adds checkpoints, compactions, cold reads and expiry.
mkdir data
./larder server --dir data --bind 127.0.0.1 --port "$port" --admin-port $((port + 1)) --admin-trust-loopback yes --appendfsync everysec \
  --maxmemory 16mb >log 2>&1 &
server=$!
curl -fsS --retry 20 --retry-connrefused --retry-delay 1 -o /dev/null "$admin/debug/pprof/" 2>>log || { cat log >&2; exit 1; }

# record PIPELINE COMMAND... profiles the server for three seconds while it runs the command.
count=0
record() {
  timeout 3.2 redis-benchmark -p "$port" -l -q -r 300000 -P "$@" >/dev/null &
  curl -fsS --max-time 30 -o "profiles/cold-$((count += 1)).pprof" "$admin/debug/pprof/profile?seconds=3"
  wait $! || true # timeout has ended it
}

n=__rand_int__
value=$(head -c 75 /dev/urandom | base64 -w0)
timeout 120 redis-benchmark -p "$port" -q -r 300000 -P 16 -n 900000 SET cold:$n "$value" >/dev/null
record 16 SET cold:$n "$value"
record 16 GET cold:$n
record 1 GET cold:$n
redis-cli -p "$port" CONFIG SET disk-direct-reads yes >/dev/null
record 16 GET cold:$n
redis-cli -p "$port" CONFIG SET disk-direct-reads auto >/dev/null
record 16 SET short:$n "$value" EX 1

# Naming the binary replaces its absolute path in the profile.
"$pprof" -proto -output "$output" larder profiles/*
