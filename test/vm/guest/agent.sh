#!/bin/bash
# agent.sh - run the QEMU guest agent from the disk of agent-image.sh. The test then calls "/run/guest FUNCTION ARGS…" through it.
set -euo pipefail
fs=/dev/disk/by-id/virtio-vm-1 raw=/dev/disk/by-id/virtio-vm-1-data

# load NAME FILE writes and verifies until stop is called, and counts its rounds in /run/NAME.round.
# The low priority keeps the agent responsive.
load() {
  nice -n 19 /run/agent/rounds "$2" "/run/$1.round" /run/stop >"/run/$1.log" 2>&1 || cp "/run/$1.log" /run/failed
}

format() {
  until [ -e $fs ] && [ -e $raw ]; do sleep .1; done
  mkfs.ext4 -q -E nodiscard,lazy_itable_init=0 -N 1024 -J size=4 $fs 256M
  mount $fs /mnt
  echo 0 | tee /run/fs.round >/run/raw.round
}

start() {
  rm -f /run/stop
  flock /run/fs.lock "$0" load fs /mnt/load >/dev/null 2>&1 &
  flock /run/raw.lock "$0" load raw $raw >/dev/null 2>&1 &
}

# rounds prints the completed rounds of both loads. It fails after any error.
rounds() {
  if cat /run/failed 2>/dev/null || dmesg | grep -E 'I/O error|EXT4-fs error'; then return 1; fi
  echo "$(cat /run/fs.round) $(cat /run/raw.round)"
}

# await waits until both loads have completed the current round and a further one.
await() {
  local a=$(($(</run/fs.round) + 2)) b=$(($(</run/raw.round) + 2))
  until [ -e /run/failed ] || (($(</run/fs.round) >= a && $(</run/raw.round) >= b)); do sleep 1; done
  rounds
}

# stop ends the loads, which read their last rounds again.
stop() {
  touch /run/stop
  flock /run/fs.lock true
  flock /run/raw.lock true
  rounds
}

if [ $# -gt 0 ]; then
  "$@"
  exit
fi
install -m 755 "$0" /run/guest
mkdir /run/agent
udevadm trigger
udevadm settle
mount -o ro /dev/disk/by-id/virtio-agent /run/agent
insmod /run/agent/virtio_console.ko*
until [ -e /dev/virtio-ports/org.qemu.guest_agent.0 ]; do sleep .1; done
/run/agent/ld-linux-x86-64.so.2 --library-path /run/agent /run/agent/qemu-ga --statedir /run
