#!/bin/bash
# snapshot.sh PORTAL IQN N - writes files to LUN 0 until LUN 1 appears. That is the copy of a snapshot from after file N.
set -euo pipefail
portal=$1 iqn=$2 least=$3
disk() { for d in /dev/disk/by-path/*-iscsi-"$iqn"-lun-"$1"; do [ -b "$d" ] && readlink -f "$d" && return; done; return 1; }

iscsiadm -m discovery -t sendtargets -p "$portal"
iscsiadm -m node -T "$iqn" -p "$portal" --login
for _ in $(seq 100); do disk 0 && break; sleep .1; done
mkfs.ext4 -q -F "$(disk 0)"
mount -o noatime "$(disk 0)" /mnt
cd /mnt
( for _ in $(seq 10000); do [ -e /tmp/stop ] && break; dd if=/dev/zero of=churn bs=64k count=16 conv=fsync status=none; rm churn; done ) &
for i in $(seq 1000); do
  dd if=/dev/urandom of="file$i" bs=32k count=1 conv=fsync status=none
  sha256sum "file$i" >>/tmp/sums
  echo "synced $i"
  disk 1 && break
done
touch /tmp/stop
wait
cd /
umount /mnt

copy=$(disk 1)
dumpe2fs -h "$copy" 2>/dev/null | grep needs_recovery # it was in use
mount "$copy" /mnt
(cd /mnt && head -n "$least" /tmp/sums | sha256sum -c)
files=$(find /mnt -name 'file*' | wc -l)
umount /mnt
e2fsck -fn "$copy"
iscsiadm -m node -T "$iqn" -p "$portal" --logout
if dmesg | grep -E 'I/O error|Buffer I/O|EXT4-fs error|detected conn error'; then exit 1; fi
echo "the snapshot has $files of $i files"
echo "the copy is clean"
