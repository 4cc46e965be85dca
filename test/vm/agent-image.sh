#!/usr/bin/env bash
# agent-image.sh FILE - write an ext4 image for guest/agent.sh: this machine's QEMU guest agent, its libraries and driver, and rounds.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
agent=/usr/sbin/qemu-ga
[ -x $agent ] || { echo "agent-image.sh: qemu-guest-agent is missing: run make test-deps FOR=machines" >&2; exit 1; }
image=$("$here/build.sh")
version=$(debugfs -R 'ls -p /lib/modules' "$image/root.img" 2>/dev/null | awk -F/ '$6 ~ /^[0-9]/ { print $6 }')
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
mapfile -t libraries < <(ldd $agent | grep -o '/[^ ]* (0x' | cut -d' ' -f1)
cp -L $agent "${libraries[@]}" "$root"
(cd "$here" && "${GO:-go}" build -o "$root/rounds" ./rounds)
# build.sh keeps the kernel's package.
packages=("$here/../cache/kernel/linux-image-$version"_*.deb)
dpkg-deb --fsys-tarfile "${packages[0]}" | tar -x -C "$root" --wildcards --transform 's,.*/,,' '*/virtio_console.ko*'
mkfs.ext4 -q -O ^has_journal -m0 -d "$root" "$1" 32M
