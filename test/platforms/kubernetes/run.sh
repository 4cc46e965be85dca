#!/usr/bin/env bash
# run.sh [REGEXP] - build what the Kubernetes tests need, and run the selected tests, each in a new cluster.
set -euo pipefail
cd "$(dirname "$0")"
tests=$(sed -n 's/^func \(Test[A-Za-z]*\)(.*/\1/p' ./*_test.go | grep -E "${1:-.}") || { echo "run.sh: $1 matches no test" >&2; exit 1; }
bash build.sh
status=0
for test in $tests; do
  options=(--node)
  [ "$test" != TestManyClaims ] || options=()
  bash cluster.sh "${options[@]}" kubernetes.test -test.v -test.timeout 3h -test.run "^$test\$" || status=1
done
exit $status
