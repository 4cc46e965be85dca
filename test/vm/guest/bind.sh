#!/bin/bash
# bind.sh attach|rebooted NEWSECRET SCRIPT SECRET [SCRIPT SECRET]… - runs the SCRIPT of "ashlar volume bind" for each volume.
#   attach     runs the first one without multipathd and then all with it, and writes each volume's number to it
#   rebooted   logs in as the service of open-iscsi does at boot, and reads the numbers. Then the first volume gets NEWSECRET
set -eEuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND"' ERR
mode=$1 new_secret=$2
shift 2
first=$1
attach() { sh -c "${1//SECRET/"${2@Q}"}" 2>&1 | tee /run/output; } # SCRIPT SECRET
device() { sed -n 's/^LUN 0 is \(.*\), paths: 2$/\1/p' /run/output | grep '^/dev/mapper/'; }
await() { # COMMAND…
  for _ in $(seq 100); do
    "$@" && return
    sleep .5
  done
  return 1
}
idle() { multipathd show daemon | grep -q idle; }
logged_in() { [ "$(grep -lx LOGGED_IN /sys/class/iscsi_session/*/state | wc -l)" = "$1" ]; }

if [ "$mode" = attach ]; then
  attach "$1" "$2"
  grep -q '^LUN 0 is /dev/sd.*, paths: 1$' /run/output
fi
multipathd
await idle
if [ "$mode" = rebooted ]; then # the VM has no systemd
  $(sed -n 's/^ExecStart=\(.*iscsiadm.*\)/\1/p' /lib/systemd/system/open-iscsi.service)
  await logged_in $(($# + 1)) # two sessions for each volume, and the neighbour
fi
while [ $# -gt 0 ]; do
  attach "$1" "$2"
  disk=$(device)
  if [ "$mode" = attach ]; then
    echo $# | dd of="$disk" bs=4096 conv=sync oflag=direct status=none
  elif grep 'logging in' /run/output; then
    exit 1
  fi
  [ "$(dd if="$disk" bs=4096 count=1 iflag=direct status=none | tr -d '\0')" = $# ]
  shift 2
done
if [ "$mode" = rebooted ]; then
  echo "step: new secret"
  for _ in 1 2 3; do # until the cluster has it
    sleep 5
    attach "$first" "$new_secret" && break
  done
  [ "$(grep -c '^logging in again' /run/output)" = 2 ]
  device
fi
sync
