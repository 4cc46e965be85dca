#!/bin/bash
# limit.sh PORTAL OWN SHARED - deep queues on volumes at the lowest limits. The target OWN has one such volume. SHARED has
# one as LUN 0, and a volume without a limit as LUN 1. No command may fail or time out. Each job prints a line:
# "result NAME COMMANDS/S KIB/S".
set -euo pipefail
portal=$1 own=$2 shared=$3
disk() { # the disk appears some time after the login returned
  for _ in $(seq 300); do
    for d in /dev/disk/by-path/*-iscsi-"$1"-lun-"$2"; do [ -b "$d" ] && readlink -f "$d" && return; done
    sleep .1
  done
  echo "no disk for $1 LUN $2" >&2
  return 1
}
job() {
  local name=$1 device=$2
  shift 2
  echo "--- [$SECONDS s] $name"
  fio --name="$name" --filename="$device" --ioengine=libaio --direct=1 --minimal "$@" |
    awk -F';' -v name="$name" 'NF > 49 { print "result", name, $8 + $49, $7 + $48 }'
}
# check_neighbour SYSFS DEVICE reads from DEVICE while the limited disk at SYSFS has more commands than a window of 128. A read
# that was held up would wait for all the others. The rate of DEVICE would not show that: the emulated CPU bounds it.
check_neighbour() {
  local reads=8 before after passed
  for _ in $(seq 600); do
    [ "$(<"$1/device/device_busy")" -lt 200 ] || break
    sleep .1
  done
  read -ra before <"$1/stat"
  dd if="$2" of=/dev/null bs=4k count=$reads iflag=direct status=none
  read -ra after <"$1/stat"
  passed=$((after[0] + after[4] - before[0] - before[4]))
  echo "$passed limited commands ended during $reads reads of the LUN without a limit"
  [ $passed -lt $((reads * 50)) ] || { echo "the LUN without a limit is held up"; return 1; }
  [ "$(<"$1/device/device_busy")" -gt 128 ] || { echo "the window has not grown beyond 128 commands of the limited LUN"; return 1; }
}
for iqn in "$own" "$shared"; do
  iscsiadm -m node -o new -T "$iqn" -p "$portal"
  iscsiadm -m node -T "$iqn" -p "$portal" -o update -n node.session.cmds_max -v 1024 -n node.session.queue_depth -v 255
  iscsiadm -m node -T "$iqn" -p "$portal" --login
done
a=$(disk "$own" 0) b=$(disk "$shared" 0) free=$(disk "$shared" 1)
udevadm settle
errors() { for d in "$a" "$b" "$free"; do cat "/sys/block/${d#/dev/}/device/ioerr_cnt"; done; }
before=$(errors)
for d in "$a" "$b"; do
  echo 30 >"/sys/block/${d#/dev/}/device/timeout"
  echo 2 >"/sys/block/${d#/dev/}/queue/nomerges"
  echo 8192 >"/sys/block/${d#/dev/}/queue/max_sectors_kb"
done

echo "queue depth $(cat "/sys/block/${b#/dev/}/device/queue_depth"), hosts" $(cat /sys/class/scsi_host/host*/can_queue)
job shared "$b" --rw=randrw --bs=4k --iodepth=255 --time_based --runtime=20 &
limited=$!
check_neighbour "/sys/block/${b#/dev/}" "$free"
wait $limited
job small "$a" --rw=randrw --bs=4k --iodepth=512 --time_based --runtime=12
blkdiscard -z "$b" & # 51 s of work at once, more than the timeout
zeroing=$!
job large "$a" --rw=write --bs=1m --iodepth=64 --size=128m --verify=pattern --verify_pattern=0x5a --do_verify=0
job verified "$a" --rw=read --bs=1m --iodepth=16 --size=16m --verify=pattern --verify_pattern=0x5a
wait $zeroing
blkdiscard -z -l 128MiB "$a"
blkdiscard "$a"

[ "$(errors)" = "$before" ] || { echo "failed commands: $before, then $(errors)"; exit 1; }
if dmesg | grep -E 'I/O error|timing out|detected conn error|ping timeout'; then exit 1; fi
for iqn in "$own" "$shared"; do iscsiadm -m node -T "$iqn" --logout; done
