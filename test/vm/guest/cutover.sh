#!/bin/bash
# cutover.sh PORTAL IQN - puts ext4 on the multipath device of LUN 3 of a tgt, and follows docs/tasks/migrate-from-a-san.md. At
# "step: create", vm_cutover_test.go creates the volume, and puts the script of "ashlar target script" into the shared directory.
set -eEuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND"' ERR
portal=$1 iqn=$2 wwid=360000000000000000e00000000010003
device=/dev/disk/by-id/dm-uuid-mpath-$wwid

await() { # COMMAND…
  for _ in $(seq 480); do
    "$@" && return
    sleep .25
  done
  return 1
}
idle() { multipathd show daemon | grep -q idle; }
vendors() { cat "/sys/block/$(basename "$(readlink -f $device)")"/slaves/*/device/vendor | xargs; }

modprobe -a 9p 9pnet_virtio
mkdir -p /run/share /srv/db /srv/named
mount -t 9p share /run/share
multipath -a $wwid
multipathd
await idle
iscsiadm -m node -T "$iqn" -p "$portal" -o new
iscsiadm -m node -T "$iqn" --login
await test -b $device
[ "$(vendors)" = IET ]
name=$(dmsetup info -c --noheadings -o name $device)
mkfs.ext4 -q -E nodiscard $device
printf '%s %s ext4 _netdev 0 0\n' "UUID=$(blkid -p -s UUID -o value $device)" /srv/db "/dev/mapper/$name" /srv/named >>/etc/fstab
udevadm trigger --settle "$(readlink -f $device)"
mount /srv/db
for n in 1 2 3 4; do head -c 4M /dev/urandom >/srv/db/file$n; done
md5sum /srv/db/file* /etc/fstab >/run/sums
sync
# The settings for volumes turn user_friendly_names off.
printf 'multipaths {\n  multipath {\n    wwid %s\n    alias %s\n  }\n}\n' $wwid "$name" >/etc/multipath/conf.d/names.conf

echo "step: stop"
umount /srv/db
await multipath -f "$name"
iscsiadm -m node -T "$iqn" --logout
iscsiadm -m node -T "$iqn" -o delete
echo "step: create"
await test -e /run/share/attach.sh
sh /run/share/attach.sh
mount /srv/db
echo "step: mounted"

[ "$(vendors)" = "ASHLAR ASHLAR" ]
md5sum -c /run/sums
head -c 4M /dev/urandom >/srv/db/new
md5sum /srv/db/new >>/run/sums
umount /srv/db
e2fsck -fn $device
echo 3 >/proc/sys/vm/drop_caches
mount /srv/named
mount /srv/db
md5sum -c /run/sums
umount /srv/db /srv/named
