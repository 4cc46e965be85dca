#!/bin/bash
# raid.sh STEP - one boot of a machine with mdadm, whose disks have RAID superblocks at their ends. The share has the package.
#   prepare   "old" has a file system up to its end, in which a host's data looks like a superblock. "new" is formatted by
#             ashlar. "half" is a real member of a mirror that has a disk of ashlar
#   rebooted  only "half" belongs to a RAID, and the other two are mounted
set -eEuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND"; cat /proc/mdstat; lsblk -o NAME,SERIAL,FSTYPE,MOUNTPOINTS' ERR
export DEBIAN_FRONTEND=noninteractive
mount -t 9p -o msize=512000 share /mnt
old=/dev/disk/by-id/virtio-old new=/dev/disk/by-id/virtio-new half=/dev/disk/by-id/virtio-half

say() { echo "--- $* ($SECONDS s)"; }
type_is() { [ "$(udevadm info --query=property --property=ID_FS_TYPE --value "$1")" = "$2" ]; }
holder() { ls "/sys/class/block/$(basename "$(readlink -f "$1")")/holders"; }
plug() {
  udevadm trigger --action=add "$(readlink -f "$1")"
  udevadm settle
}
mirror() { mdadm --create "$1" --quiet --run --assume-clean --metadata=0.90 --level=1 --raid-devices=2 "$2" missing; }
stop_mirrors() {
  udevadm settle
  mdadm --stop --scan
  udevadm settle
}

step_prepare() {
  say without the package, mdadm takes the disk
  mirror /dev/md0 $old
  stop_mirrors
  local last=$(($(blockdev --getsize64 $old) / 65536 - 1))
  dd if=$old of=superblock bs=64k skip=$last count=1 iflag=direct status=none
  mkfs.xfs -q -f -L ashlar $old
  dd if=superblock of=$old bs=64k seek=$last oflag=direct status=none
  plug $old
  type_is $old linux_raid_member
  [ -n "$(holder $old)" ]

  say with the package, it does not
  dpkg -i /mnt/ashlar_*.deb >/dev/null
  udevadm control --reload
  stop_mirrors
  plug $old
  type_is $old xfs
  [ -z "$(holder $old)" ]

  say a new file system ends before the superblocks
  ashlar setup --disk $old --disk $new --format --timeout 5m >/dev/null
  local size
  size=$(xfs_info "$(findmnt -no TARGET $new)" | awk -F '[=, ]+' '$1 == "data" { print $3 " * " $5 }')
  [ $(($(blockdev --getsize64 $new) - size)) = $((2 << 20)) ]

  mirror /dev/md1 $half
  mkfs.xfs -q -L ashlar /dev/md1
}

step_rebooted() {
  udevadm settle
  type_is $old xfs
  type_is $new xfs
  findmnt $old
  findmnt $new
  say a real member stays one
  type_is $half linux_raid_member
  [ -n "$(holder $half)" ]
  stop_mirrors
  if ashlar disk add $half 2>refusal; then false; fi
  grep 'is a member of a RAID\|is part of /dev/md' refusal
  [ -z "$(systemctl --failed --no-legend)" ]
}

"step_$1"
