#!/bin/bash
# bind.sh attach|rebooted PATHS TARGET COMMANDS [TARGET COMMANDS]… - volumes are attached as "ashlar volume bind" says.
#   attach     runs the COMMANDS of each volume, and writes the name of its TARGET to it
#   rebooted   logs in as the service of open-iscsi does at boot
# Both then read that name through each of the PATHS paths of each volume.
set -eEuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND"' ERR
mode=$1 paths=$2
shift 2
await() { # TARGET: sets disks to its paths, which appear some time after the login
  for _ in $(seq 300); do
    disks=(/dev/disk/by-path/*-iscsi-"$1"-lun-0)
    [ -b "${disks[0]}" ] && [ ${#disks[@]} = "$paths" ] && return
    sleep .1
  done
  echo "$1 has the paths ${disks[*]}, want $paths"
  return 1
}
if [ "$mode" = rebooted ]; then # the VM has no systemd
  $(sed -n 's/^ExecStart=\(.*iscsiadm.*\)/\1/p' /lib/systemd/system/open-iscsi.service)
fi
targets=()
while [ $# -gt 0 ]; do
  targets+=("$1")
  if [ "$mode" = attach ]; then
    sh -e -c "$2"
    await "$1"
    echo "$1" | dd of="${disks[0]}" bs=4096 conv=sync oflag=direct status=none
  fi
  shift 2
done
for target in "${targets[@]}"; do
  await "$target"
  for d in "${disks[@]}"; do
    [ "$(dd if="$d" bs=4096 count=1 iflag=direct status=none | tr -d '\0')" = "$target" ]
  done
done
sync
