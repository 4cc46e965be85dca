#!/bin/bash
# neighbour.sh - the guest's other storage, which no test may change. run.sh installs this file as /run/neighbour.
#   run ARGS…   sets the neighbour up, runs the test's script with the arguments, and checks the neighbour
#   check       prints what has changed, and then fails
#   omit        copies its input without the lines that name a part of the neighbour
# The neighbour is a target of tgt in the guest. It is session1 and the disk sda. Its multipath device is mpatha (dm-0), and has
# the volume group "neighbour", whose logical volume (dm-1) is mounted at /srv/neighbour.
set -euo pipefail
portal=10.0.2.15:3260 target=iqn.2026-11.com.example:neighbour wwid=360000000000000000e00000000010001
dir=/run/neighbour.d

await() { # COMMAND…: it succeeds within 2 minutes
  local end=$((SECONDS + 120))
  until "$@" 2>/dev/null; do
    [ $SECONDS -lt $end ] || { echo "neighbour: not within 2 minutes: $*" >&2; return 1; }
    sleep .2
  done
}

start() {
  mkdir -p $dir /srv/neighbour /etc/multipath/conf.d
  printf 'defaults {\n  user_friendly_names yes\n}\n' >/etc/multipath/conf.d/neighbour.conf
  modprobe -a dm-multipath dm-service-time &
  truncate -s 16M $dir/disk
  tgtd --iscsi portal=$portal 2>/dev/null
  await tgtadm --lld iscsi --mode target --op new --tid 1 --targetname $target
  tgtadm --lld iscsi --mode logicalunit --op new --tid 1 --lun 1 --backing-store $dir/disk
  tgtadm --lld iscsi --mode target --op bind --tid 1 --initiator-address ALL
  iscsiadm -m discovery -t sendtargets -p $portal
  # Tests stop the whole VM, and a ping would then time out.
  iscsiadm -m node -T $target -o update -n 'node.conn[0].timeo.noop_out_interval' -v 0 -n 'node.conn[0].timeo.noop_out_timeout' -v 0
  iscsiadm -m node -T $target --login
  wait $!
  await test -L /dev/disk/by-id/scsi-$wwid
  multipath -a $wwid
  multipath /dev/sda
  await test -b /dev/mapper/mpatha
  vgcreate --devices /dev/mapper/mpatha --autobackup n neighbour /dev/mapper/mpatha
  lvcreate --devices /dev/mapper/mpatha --autobackup n --zero n --size 4M --name data neighbour
  mkfs.ext4 -q -O ^has_journal -E nodiscard,lazy_itable_init=0 /dev/neighbour/data
  mount /dev/neighbour/data /srv/neighbour
  echo "the neighbour's data" | dd of=/srv/neighbour/file conv=fsync status=none
}

# state runs no command of LVM, which would wait for the test's devices that have no path.
state() {
  grep -H . /sys/class/iscsi_session/session1/{targetname,initiatorname,ifacename,state} /sys/block/dm-[01]/dm/{name,uuid,suspended}
  grep -lx $target /sys/class/iscsi_session/*/targetname
  echo /sys/block/dm-[01]/slaves/*
  grep -r . "$(find /etc/iscsi /var/lib/iscsi -path "*/nodes/$target" 2>/dev/null)"
  grep -H . /etc/iscsi/initiatorname.iscsi /etc/iscsi/iscsid.conf /etc/multipath/conf.d/neighbour.conf
  grep $wwid /etc/multipath/{wwids,bindings}
  grep neighbour /proc/self/mountinfo
  dd if=/srv/neighbour/file iflag=direct bs=4k status=none
  dd if=/dev/zero of=/srv/neighbour/written bs=4k count=1 oflag=direct conv=fsync status=none
  iscsiadm -m discovery -t sendtargets -p $portal -o nonpersistent -P 1 # shows the ifaces that a new record would get
}

check() {
  { state 2>&1 || true; } | diff $dir/state - || { echo "the neighbour has changed"; return 1; }
}

case $1 in
  run)
    shift
    start >/dev/null
    state >$dir/state
    echo "vm: the neighbour is up after $SECONDS s"
    bash /run/test "$@"
    check
    # The power-off would wait for this disk, after init has killed tgtd.
    umount /srv/neighbour
    echo 1 >/sys/block/sda/device/delete
    ;;
  check) check ;;
  omit) grep -vE "neighbour|mpatha|$wwid|${portal%:*}|\<(session1|sda|dm-[01])\>" || true ;;
esac
