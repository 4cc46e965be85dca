#!/bin/bash
# rollback.sh PORTAL IQN - fills a file system, destroys it after a snapshot, and finds every file again after a rollback. It does that
# twice. The test acts at "@@@ snapshot" and "@@@ rollback N". It says that it is done by a byte in LUN 1.
set -eEuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND"' ERR
portal=$1 iqn=$2 asked=0
disk() { for d in /dev/disk/by-path/ip-"$portal"-iscsi-"$iqn"-lun-"$1"; do [ -b "$d" ] && readlink -f "$d" && return; done; return 1; }
ask() {
  echo "@@@ $*"
  asked=$((asked + 1))
  for _ in $(seq 300); do
    [ "$(dd if="$(disk 1)" bs=512 count=1 iflag=direct status=none | head -c1)" = "$asked" ] && return
    sleep .2
  done
  return 1
}

iscsiadm -m discovery -t sendtargets -p "$portal"
iscsiadm -m node -T "$iqn" -p "$portal" --login
for _ in $(seq 100); do disk 0 && disk 1 && break; sleep .1; done
d=$(disk 0)
mkfs.ext4 -q -F "$d"
mount "$d" /mnt
for i in $(seq 24); do dd if=/dev/urandom of="/mnt/file$i" bs=256k count=1 status=none; done
sha256sum /mnt/file* >/tmp/sums
fsfreeze -f /mnt
ask snapshot
fsfreeze -u /mnt

for round in 1 2; do
  rm /mnt/file1*
  umount /mnt
  blkdiscard -f -l 16M "$d"
  dd if=/dev/urandom of="$d" bs=1M seek=15 count=3 oflag=direct status=none
  if mount "$d" /mnt 2>/dev/null; then exit 1; fi
  ask rollback "$round"
  blockdev --flushbufs "$d"
  echo 1 >"/sys/block/$(basename "$d")/device/rescan"
  e2fsck -fn "$d"
  mount "$d" /mnt
  sha256sum --quiet -c /tmp/sums
  echo "rollback $round: $(wc -l </tmp/sums) checksums hold"
done
umount /mnt
iscsiadm -m node -T "$iqn" -p "$portal" --logout
if dmesg | grep -E 'I/O error|EXT4-fs error'; then exit 1; fi
