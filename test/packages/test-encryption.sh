#!/usr/bin/env bash
# test-encryption.sh - build the package for amd64, and take encrypted disks through their life in the VM with systemd
# (guest/encryption.sh). TestEncryption runs it.
set -eEuo pipefail
trap 'echo "test-encryption.sh: FAIL in line $LINENO: $BASH_COMMAND" >&2' ERR
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
make --no-print-directory --silent package ARCH=amd64 DIST="$work/share"

boot() {
  echo "=== $1"
  test/vm/run.sh --systemd --mem 2048 --timeout 3600 --disk "$work/root.qcow2" --share "$work/share" \
    --drive "$work/one" --drive "$work/two" --drive "$work/stick" test/vm/guest/encryption.sh "$1"
}

# readable DISK… prints those of the guest's known texts that are on the raw disks. tar skips the holes.
readable() {
  tar -C "$work" --sparse -c "$@" | LC_ALL=C grep -aoF -e written-by-a-host -e secret-volume -e CHUNKSERVER | sort -u | xargs || true
}

truncate -s 8G "$work"/{one,two}
truncate -s 1M "$work/stick"
boot format
[ "$(readable stick)" = "CHUNKSERVER secret-volume written-by-a-host" ] # the search works
[ -z "$(readable one)" ]
boot reboot
rm "$work/root.qcow2"
boot recover
[ -z "$(readable one two)" ]
echo "test-encryption.sh: PASS in $SECONDS s"
