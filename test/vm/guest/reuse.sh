#!/bin/bash
# reuse.sh SCRIPT - runs the SCRIPT of "ashlar target script", for a target at two gateways, and keeps the disk at LUN 0 while
# the LUN gets another volume, which has only zeros. vm_reuse_test.go carries out each line "step: NAME".
set -eEuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND"' ERR
printf '%s\n' "$1" >/run/attach.sh
target=$(sed -n 's/^target=//p' /run/attach.sh)
settings=/etc/multipath/conf.d/ashlar.conf

attach() { sh /run/attach.sh 2>&1 | tee /run/output; }
device() { sed -n 's/^LUN 0 is \(.*\), paths: 2$/\1/p' /run/output | grep .; }
await() { # COMMAND…
  for _ in $(seq 120); do
    "$@" && return
    sleep 1
  done
  return 1
}
disks() { # LUN
  for session in /sys/class/iscsi_session/session*; do
    [ "$(cat "$session/targetname")" = "$target" ] || continue
    for d in "$session"/device/target*/*:"$1"/block/sd*; do
      [ ! -b "/dev/${d##*/}" ] || echo "/dev/${d##*/}"
    done
  done
}
scan_finds() { # LUN. "iscsiadm --rescan" would set the size of the old disk to 0, and no write would leave the host.
  for d in $old_paths; do
    address=$(basename "$(readlink "/sys/block/${d##*/}/device")")
    echo '- - -' >"/sys/class/scsi_host/host${address%%:*}/scan" || true
  done
  [ "$(disks "$1" | wc -l)" = 2 ]
}
write() { echo stale | dd of="$1" bs=4096 conv=sync oflag=direct status=none; }
unsupported() { # ARGUMENT… of sg_raw
  sg_raw "$@" >/run/sense 2>&1 || true
  grep 'Logical unit not supported' /run/sense
}
old_paths_fail() {
  for d in $old_paths; do
    unsupported -r 512 "$d" 28 00 00 00 00 00 00 00 01 00
    unsupported -s 512 -i /run/attach.sh "$d" 2a 00 00 00 00 00 00 00 01 00
  done
}
idle() { multipathd show daemon | grep -q idle; }
one_path_left() { [ "$(find "/sys/block/$old_dm/slaves" -mindepth 1 | wc -l)" = 1 ]; }

# The script adds recheck_wwid to the settings of release 0.4.0.
sed -n "/^multipath_text=/,/^}'/p" /run/attach.sh | sed "s/^multipath_text=//; s/'//; /recheck_wwid/d; /detect_pgpolicy/d" >$settings
multipathd
await idle
attach
grep -q 'recheck_wwid yes' $settings

old=$(device)
old_dm=$(basename "$(readlink -f "$old")")
old_paths=$(disks 0)
write "$old"

echo "step: reuse"
await scan_finds 1
old_paths_fail
write "$old" & # it waits for a path
writer=$!

echo "step: disconnect"
await scan_finds 2
dmesg | grep 'detected conn error'
[ "$(disks 0)" = "$old_paths" ]
old_paths_fail

# A gateway that has restarted does not know the host's disks. multipathd must notice the other WWID.
echo "step: restart"
await one_path_left
multipathd disablequeueing map "${old##*/}"
if wait $writer; then exit 1; fi

await multipath -f "${old##*/}"
iscsiadm -m node -T "$target" --logout
sed -i "s/^volumes=.*/volumes=''/" /run/attach.sh # it was printed for the old volume
attach
new=$(device)
[ "$new" != "$old" ]
cmp -n 4096 "$new" /dev/zero
write "$new"
