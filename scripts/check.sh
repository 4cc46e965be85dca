#!/usr/bin/env bash
# check.sh - the quick check before a commit: the linter and the quick tests of the packages that differ
# from BASE (default: the upstream branch if there is one, else the last commit), new files included.
set -euo pipefail
cd "$(dirname "$0")/.."
PATH="$PWD/bin/tools:$PATH"
base=${BASE:-$(git merge-base HEAD '@{upstream}' 2>/dev/null || git rev-parse HEAD)}
mapfile -t files < <({ git diff --name-only --diff-filter=d "$base"; git ls-files -o --exclude-standard; } | grep '\.go$' | sort -u)
echo "check: ${#files[@]} Go files differ from $base"
go test -tags lint ./test/lint -skip '^Test(Lint.*|ModTidy|Generated)$'
[ ${#files[@]} -gt 0 ] || exit 0
mapfile -t dirs < <(printf './%s\n' "${files[@]}" | xargs -n1 dirname | grep -v /testdata | sort -u)
golangci-lint run --build-tags invariants,e2e,libvirt,lint "${dirs[@]}"
# The repository's checks have run above, and take too long under the race detector.
mapfile -t dirs < <(printf '%s\n' "${dirs[@]}" | grep -vx ./test/lint)
[ ${#dirs[@]} -gt 0 ] || exit 0
# A directory with only tests of real processes has no files without the tag e2e.
mapfile -t dirs < <(go list -e -tags invariants -f '{{if or .TestGoFiles .XTestGoFiles}}{{.Dir}}{{end}}' "${dirs[@]}" | grep .)
[ ${#dirs[@]} -gt 0 ] || exit 0
ASHLAR_TEST_QUICK=1 CGO_ENABLED=1 go test -short -race -cpu 1 -vet=off -shuffle=on -tags invariants -timeout 1h "${dirs[@]}"
