#!/usr/bin/env bash
# kept.sh COMMIT FILE [--closed]: has the release of a commit write a small cluster, and packs its directory for the tests. Package internal/testsupport/kept fills the
# cluster. META and PORTAL are the addresses that the cluster takes; it needs the 99 ports above META too. --closed adds the features of levels 4, 6 and 7.
# ASHLAR names a binary of COMMIT, if you have one.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=$1 file=$(realpath -m "$2") closed=${3:-} meta=${META:-127.0.0.1:17400} portal=${PORTAL:-127.0.0.1:17260}
work=$(mktemp -d)
dev=
trap '[ -z "$dev" ] || { kill -INT "$dev" 2>/dev/null && wait "$dev" || true; }; rm -rf "$work"' EXIT

if [ -n "${ASHLAR:-}" ]; then
	cp "$ASHLAR" "$work/ashlar"
else
	mkdir "$work/source"
	git archive "$commit" | tar -x -C "$work/source"
	(cd "$work/source" && go build -o "$work/ashlar" ./cmd/ashlar)
fi
go build -o "$work/fill" ./internal/testsupport/kept/fill

[ -z "$closed" ] || export ASHLAR_TRASH_KEEP=24h
"$work/ashlar" dev ${closed:+--closed} --separate --dir "$work/data" --volume demo=64MiB --meta "$meta" --portal "$portal" >"$work/out" &
dev=$!
for _ in $(seq 120); do grep -q '^ready' "$work/out" && break; kill -0 "$dev"; sleep 0.5; done
"$work/fill" "$meta" "$portal" "$work/data" ${closed:+"$work/ashlar"} >"$work/kept.json"
kill -INT "$dev" && wait "$dev"
dev=

# Logs and settings name this machine. Spare segments of the raft log have no content, and are made again.
rm -r "$work/data/conf" "$work/data/log" "$work/data/run"
find "$work/data" -name '*.spare' -delete
mv "$work/kept.json" "$work/data/"
cp -a --sparse=always "$work/data" "$work/sparse"
mkdir -p "$(dirname "$file")"
tar --sparse --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 -C "$work/sparse" -cf - . | gzip -9n >"$file"
ls -l "$file"
