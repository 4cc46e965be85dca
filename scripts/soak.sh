#!/usr/bin/env bash
# soak.sh TIME SEED [PART…] - run the random tests with new seeds. "make soak" calls it.
#
#   life  random lives of a whole cluster (test/life); a failing seed leaves its transcript and log in bin/life
#   sim   the simulators, and the random tests of single packages
#   fuzz  each fuzz target
#   bugs  the planted bugs, each of which a random test has to find
#
# TIME is a number with the unit s, m or h. Half of it is for life, and a quarter each for sim and fuzz; a part that is
# selected alone gets all of it. A seed or round that has begun runs to its end. bugs takes a few minutes in addition.
# An empty SEED means the clock. WITH, in the environment, selects the seeds of life that have these features.
set -uo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}

if ! [[ ${1-} =~ ^([1-9][0-9]*)([smh])$ ]]; then
  echo "soak: TIME=${1-}: give a number and a unit, such as 90s, 20m or 2h" >&2
  exit 2
fi
declare -A unit=([s]=1 [m]=60 [h]=3600)
total=$((BASH_REMATCH[1] * unit[${BASH_REMATCH[2]}]))
seed=${2:-$(date +%s)}
if ! [[ $seed =~ ^[1-9][0-9]*$ ]]; then
  echo "soak: SEED=$seed: give a positive number" >&2
  exit 2
fi
parts=("${@:3}")
[ ${#parts[@]} -gt 0 ] || parts=(life sim fuzz bugs)

declare -A share=([life]=2 [sim]=1 [fuzz]=1 [bugs]=0)
shares=0
for part in "${parts[@]}"; do
  if [ -z "${share[$part]-}" ]; then
    echo "soak: PART=$part: use life, sim, fuzz or bugs" >&2
    exit 2
  fi
  shares=$((shares + share[$part]))
done

go_test() { "$go" test -vet=off -count=1 -tags invariants "$@"; }

soak_life() {
  mkdir -p bin/life
  go_test -v -timeout 0 -run '^TestSoak$' ./test/life \
    -life.dir "$PWD/bin/life" -life.time "$1s" -life.seed "$seed" -life.with "${WITH-}"
}

# The tests that draw operations and faults from SIM_SEED, and compare the result with a model or check the history.
# session draws a seed of its own, and multiraft depends on the scheduler.
sim_packages=(
  ./storage/{blockstore,raftlog,volume} ./chunkserver/internal/{copyset,multiraft,sim,sim/hosts} ./gateway/internal/iscsi/session
  ./metaserver/internal/placement ./internal/control/etcdcontacts
)
sim_tests='^Test(Crash.*|Model|DifferenceModel|SideModel|AgainstModel|CompareAndWriteTakesEffectOnce|Replicas|PowerCut|Linearizable|Random|Sim.*|Hosts.*)$'

soak_sim() {
  local end=$((SECONDS + $1)) round=$seed
  while :; do
    echo "--- make soak PART=sim TIME=1s SEED=$round repeats this round"
    SIM_SEED=$round go_test -short -timeout 4h -run "$sim_tests" "${sim_packages[@]}" || return
    [ $SECONDS -lt $end ] || return 0
    round=$((round + 1000))
  done
}

soak_fuzz() {
  local targets
  targets=$(grep -rE --include='*_test.go' '^func Fuzz' . | wc -l)
  bash scripts/fuzz.sh "$(($1 / targets + 1))s"
}

soak_bugs() {
  local status=0
  go_test -timeout 4h -run '^Test(Sim|Hosts)(Bugs|Repeats)$' ./chunkserver/internal/sim ./chunkserver/internal/sim/hosts || status=1
  go_test -v -timeout 4h -run '^TestPlanted(Restore)?Bugs$' ./test/life -life.bugs || status=1
  go_test -v -timeout 1h -run '^TestPlantedBugs$' ./internal/control/etcdcontacts -contacts.bugs || status=1
  return $status
}

failed=()
for part in "${parts[@]}"; do
  echo "=== soak: $part"
  "soak_$part" $((shares > 0 ? total * share[$part] / shares : 0)) || failed+=("$part")
done
if [ ${#failed[@]} -gt 0 ]; then
  echo "soak: FAILED: ${failed[*]} (SEED=$seed)"
  exit 1
fi
echo "soak: passed: ${parts[*]} (SEED=$seed)"
