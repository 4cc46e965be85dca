#!/bin/bash
# handover.sh PORTAL IQN CONTROL - write and verify LUN 0 over one path, with the default timeouts, until the test closes the
# connection to CONTROL. The TCP connection must stay the same, no command may fail or time out, and the kernel must log nothing
# about the session or the disk.
set -euo pipefail
portal=$1 iqn=$2 control=$3
iscsiadm -m node -o new -T "$iqn" -p "$portal"
iscsiadm -m node -T "$iqn" -p "$portal" --login
for _ in $(seq 600); do compgen -G '/dev/disk/by-path/*-lun-0' >/dev/null && break; sleep .1; done
d=$(readlink -f /dev/disk/by-path/*-lun-0)
udevadm settle
observe() {
  ss -Htn dst "$portal" | awk '{ print $1, $4, $5 }'
  grep . "/sys/block/${d##*/}/device"/{ioerr_cnt,iotmo_cnt,state,timeout}
  grep . /sys/class/iscsi_connection/*/{ping_tmo,recv_tmo} /sys/class/iscsi_session/*/{state,recovery_tmo}
}
observe | tee /run/before
dmesg --clear

# verify OFFSET OPTIONS… runs fio on 4 MiB. Each round has its own pattern, so that a lost write is noticed.
verify() {
  local round=0
  until [ -e /run/stop ]; do
    round=$((round + 1))
    fio --name=verify --filename="$d" --offset="$1" --size=4m --eta=never --rw=randwrite --ioengine=libaio --direct=1 "${@:2}" \
      --verify=pattern --verify_pattern="$(printf '0x%08x' $((0x10000000 + round)))%o" --verify_fatal=1 --output="/run/fio-$1" ||
      { cat "/run/fio-$1"; return 1; }
  done
  echo "fio ${*:2}: $round rounds of 4 MiB verified"
}
verify 0 --bs=4k --iodepth=32 &
small=$!
verify 16m --bsrange=16k-512k --iodepth=4 &
large=$!
exec 3<>"/dev/tcp/${control%:*}/${control#*:}"
cat <&3
touch /run/stop
wait $small
wait $large

observe | diff /run/before -
if dmesg | grep -iE 'connection|session|scsi|sd |I/O'; then exit 1; fi
iscsiadm -m node -T "$iqn" --logout
