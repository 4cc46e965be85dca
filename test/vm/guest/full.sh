#!/bin/bash
# full.sh PORTAL IQN - LUN 0 gets ext4 and LUN 1 XFS, with default options. After another volume has filled the pool, both
# are mounted again, overwritten, emptied and trimmed, and then take new files. LUN 2 carries the test's replies: when the
# script prints "await WORD", the test writes WORD to its first block.
set -euo pipefail
portal=$1 iqn=$2
step() { echo "--- [$SECONDS s] $*"; }
disk() { # the disk appears some time after the login returned
  for _ in $(seq 300); do
    for d in /dev/disk/by-path/*-iscsi-"$iqn"-lun-"$1"; do [ -b "$d" ] && readlink -f "$d" && return; done
    sleep .1
  done
  echo "no disk for LUN $1" >&2
  return 1
}
await() {
  echo "await $1"
  for _ in $(seq 300); do
    [ "$(dd if="$replies" bs=4k count=1 iflag=direct status=none | tr -d '\0')" != "$1" ] || return 0
    sleep .5
  done
  echo "no reply" >&2
  return 1
}
iscsiadm -m node -o new -T "$iqn" -p "$portal"
iscsiadm -m node -T "$iqn" -p "$portal" --login
declare -A device
device[ext4]=$(disk 0)
device[xfs]=$(disk 1)
replies=$(disk 2)
head -c 1M /dev/urandom >/tmp/old
head -c 1M /dev/urandom >/tmp/new
repeat() { for _ in $(seq "$1"); do echo "$2"; done | xargs cat; }

for fs in ext4 xfs; do
  step "mkfs.$fs"
  "mkfs.$fs" -q "${device[$fs]}"
  mkdir -p "/mnt/$fs"
  mount "${device[$fs]}" "/mnt/$fs"
  repeat 32 /tmp/old >"/mnt/$fs/large"
  repeat 8 /tmp/old >"/mnt/$fs/kept"
  mkdir "/mnt/$fs/small"
  split -b 4k -a 3 /tmp/old "/mnt/$fs/small/"
done
sync
await full

for fs in ext4 xfs; do
  step "$fs in a full pool"
  umount "/mnt/$fs"
  mount "${device[$fs]}" "/mnt/$fs"
  repeat 8 /tmp/new | dd of="/mnt/$fs/kept" bs=1M iflag=fullblock conv=notrunc,fsync status=none
  rm -r "/mnt/$fs/small" "/mnt/$fs/large"
  sync -f "/mnt/$fs"
done
await still-full
for fs in ext4 xfs; do
  umount "/mnt/$fs" # XFS frees the blocks of deleted files in the background
  mount "${device[$fs]}" "/mnt/$fs"
done
for fs in ext4 xfs; do fstrim -v "/mnt/$fs"; done
await free

for fs in ext4 xfs; do
  step "$fs afterwards"
  repeat 12 /tmp/new | dd of="/mnt/$fs/later" bs=1M iflag=fullblock conv=fsync status=none
  umount "/mnt/$fs"
  blockdev --flushbufs "${device[$fs]}"
  mount "${device[$fs]}" "/mnt/$fs"
  repeat 8 /tmp/new | cmp - "/mnt/$fs/kept"
  repeat 12 /tmp/new | cmp - "/mnt/$fs/later"
  umount "/mnt/$fs"
done
e2fsck -fn "${device[ext4]}"
xfs_repair -n "${device[xfs]}" 2>/tmp/repair || { cat /tmp/repair; exit 1; }
iscsiadm -m node -T "$iqn" -p "$portal" --logout
if dmesg | grep -E 'I/O error|critical space|EXT4-fs error|Aborting journal|hutting down|detected conn error'; then exit 1; fi
