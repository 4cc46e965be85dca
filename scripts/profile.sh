#!/usr/bin/env bash
# profile.sh FILE - record the CPU profile with which the compiler optimizes packages: that of a gateway and a
# chunkserver under small reads and writes. "make profile" runs it. It uses the default ports of "ashlar dev".
set -euo pipefail
cd "$(dirname "$0")/.."
GO=${GO:-go}
work=$(mktemp -d /tmp/ashlar-profile.XXXXXX)
cluster=
finish() {
  if [ -n "$cluster" ] && kill "$cluster"; then
    wait "$cluster" || true
  fi
  rm -rf "$work"
}
trap finish EXIT

# With -trimpath the profile names no directory of the user.
$GO build -trimpath -o "$work/ashlar" ./cmd/ashlar
$GO build -o "$work/bench" ./test/bench
# "go tool" compiles pprof on its first use, which can take longer than the load.
pprof=$($GO tool -n pprof)
ASHLAR_COPYSETS_PER_CHUNKSERVER=100 "$work/ashlar" dev --separate --dir "$work/cluster" --volume demo=256MiB >"$work/out" 2>"$work/log" &
cluster=$!
for _ in $(seq 60); do
  url=$(sed -n 's/^ready //p' "$work/out")
  [ -z "$url" ] || break
  sleep 1
done
if [ -z "$url" ]; then
  cat "$work/log" >&2
  echo "profile: the cluster did not start" >&2
  exit 1
fi

pids=$(cat "$work"/cluster/run/chunkserver-*.pid | xargs | tr ' ' ,)
"$work/bench" -url "$url" -pids "$pids" -dir "$work/data" -o "$work/results" -mib 256 -rounds 1 -ramp 0 -seconds 8 -workloads rw4k-q32,rw4k-q1,rr4k-q32 &
load=$!
# These are the admin ports of the first chunkserver and of the gateway.
PPROF_TMPDIR=$work "$pprof" -proto -symbolize=none -output "$work/cpu.pgo" \
  'http://127.0.0.1:7450/debug/pprof/profile?seconds=26' 'http://127.0.0.1:7480/debug/pprof/profile?seconds=26'
wait "$load"
cp "$work/cpu.pgo" "$1"
