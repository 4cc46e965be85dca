#!/bin/bash
# script.sh attach|rebooted SCRIPT SECRET NEWSECRET - runs the SCRIPT of "ashlar target script", for a target at two gateways.
#   attach     runs it without multipathd, with a wrong secret, with the right one, and after each change of the target.
#              vm_script_test.go carries out each line "step: NAME"
#   rebooted   logs in as the service of open-iscsi does at boot; the script then finds nothing to do
set -eEuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND"' ERR
mode=$1 secret=$3 new_secret=$4
printf '%s\n' "$2" >/run/attach.sh
target=$(sed -n 's/^target=//p' /run/attach.sh)
attach() { sh /run/attach.sh 2>&1 | tee /run/output; }
fails() { # MESSAGE
  if attach; then return 1; fi
  grep -q "$1" /run/output
}
await() { # COMMAND…
  for _ in $(seq 100); do
    "$@" && return
    sleep .5
  done
  return 1
}
has_volumes() { [ "$(grep -c '^LUN . is /dev/mapper/36.*, paths: 2$' /run/output)" = "$1" ]; }
sessions() { iscsiadm -m session | /run/neighbour omit; }
devices() { sed -n 's/^LUN . is \(.*\),.*/\1/p' /run/output; }
idle() { multipathd show daemon | grep -q idle; }
logged_in() { [ "$(grep -lx LOGGED_IN /sys/class/iscsi_session/*/state | wc -l)" = 3 ]; } # with the neighbour
has_luns() { sg_luns "$first" | grep -q "Lun list length = $((8 * $1)) "; }
record() { iscsiadm -m node -T "$target" -p 192.0.2.77:3260 "$@"; }

[ "$mode" = rebooted ] || fails 'multipathd is not running'
multipathd
await idle
if [ "$mode" = attach ]; then
  fails 'set CHAP_SECRET'
  CHAP_SECRET=a-wrong-secret fails 'no path to'
  CHAP_SECRET=$secret attach
  has_volumes 1
  first=$(devices)
  before=$(sessions)
  echo "step: map"
  await has_luns 3
  for _ in 1 2 3; do # the script does not know the new volumes, and so does not wait for them
    attach
    has_volumes 3 && break
  done
  has_volumes 3
  [ "$(sessions)" = "$before" ]
  third=$(devices | tail -n 1)

  # From here on, a write that fails or stalls ends the test.
  while [ ! -e /run/stop ]; do
    timeout 30 dd if=/dev/zero of="$first" bs=4096 count=1 oflag=direct status=none
    sleep .5
  done &
  writer=$!
  CHAP_SECRET=a-wrong-secret fails 'works only with the old CHAP settings'
  logged_in

  echo "step: new secret"
  await has_luns 2
  # The probe of udev waits for a path of the unmapped volume. The script ends that wait only if the disk has no other user.
  udevadm trigger --action=change "$third"
  CHAP_SECRET=$new_secret fails 'is no longer mapped: stop using the disk' 9<"$third"
  dmsetup table "${third##*/}" | grep queue_if_no_path
  record -o new
  CHAP_SECRET=$new_secret attach
  [ "$(grep -c '^logging in again' /run/output)" = 2 ]
  grep '^removing /dev/mapper/' /run/output
  if record 2>/dev/null; then exit 1; fi
  touch /run/stop
  wait $writer

  # A registration would not admit a new session.
  sg_persist --out --register --param-sark=1 "$first"
  before=$(sessions)
  CHAP_SECRET=another-secret fails 'may have a persistent reservation'
  CHAP_SECRET=$new_secret attach
  for d in $(devices); do echo "$d" | dd of="$d" bs=4096 conv=sync oflag=direct status=none; done
else # the VM has no systemd
  $(sed -n 's/^ExecStart=\(.*iscsiadm.*\)/\1/p' /lib/systemd/system/open-iscsi.service)
  await logged_in
  before=$(sessions)
  attach
fi
has_volumes 2
[ "$(sessions)" = "$before" ]
[ "$(sessions | wc -l)" = 2 ]
for d in $(devices); do [ "$(dd if="$d" bs=4096 count=1 iflag=direct status=none | tr -d '\0')" = "$d" ]; done
sync
