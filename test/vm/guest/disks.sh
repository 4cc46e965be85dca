#!/bin/bash
# disks.sh STEP PORT - one boot of a machine whose three disks are zones of their own. The share has the package. The test that
# listens at PORT moves the drives, and uses the console.
#   set-up    install, and add the drives ONE, TWO (encrypted) and THREE
#   replace   while a host writes, TWO is pulled and plugged in again, and ONE is pulled and replaced with SPARE in the console
#   moved     all drives are in other slots: read without any help; then a drive predicts its failure
set -eEuo pipefail
trap 'echo "line $LINENO, called from ${BASH_LINENO[*]}: $BASH_COMMAND"; diagnose' ERR
export DEBIAN_FRONTEND=noninteractive
mount -t 9p -o msize=512000 share /mnt
exec 3<>"/dev/tcp/10.0.2.2/$2"

say() { echo "--- $* ($SECONDS s)"; }
not() { ! "$@"; }
has() { grep "$@" >/dev/null; } # unlike grep -q, it reads its whole input
diagnose() {
  lsblk -o NAME,SERIAL,FSTYPE,MOUNTPOINTS
  ashlar status || true
  ashlar disk list || true
  journalctl -b -u ashlar-disks -n 40 -o cat | cut -c1-300
}
await() {
  local end=$((SECONDS + 240))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || { "$@" && return; return 1; }
    sleep 3
  done
}

# ask WORD… has the test do something outside the machine.
ask() {
  local reply
  echo "$*" >&3
  read -r -u 3 reply
  [ "$reply" = ok ]
}

device() { lsblk -dno PATH,SERIAL | awk -v serial="$1" '$2 == serial { print $1 }'; }
# disk SERIAL FILTER: the disk on that drive exists, and satisfies jq's filter.
disk() { ashlar disk list -o json | jq -e --arg serial "$1" ".disks[] | select(.serial == \$serial) | $2"; }
complete() {
  ashlar status -o json | jq -e '.copysets > 0 and .copysets_degraded + .copysets_without_quorum == 0' &&
    ashlar disk list -o json | jq -e '[.disks[].state] == ["ok", "ok", "ok"]' &&
    ashlar chunkserver list -o json | jq -e '[.. | .copysets? | numbers] | unique | length == 1'
}
untouched_tables() { not grep -qsv '^#' /etc/fstab /etc/crypttab; }

attach() {
  sh -e attach.sh >/dev/null
  await compgen -G '/dev/disk/by-path/*-lun-0'
  lun=$(compgen -G '/dev/disk/by-path/*-lun-0')
}
detach() {
  iscsiadm -m node --logout >/dev/null
  iscsiadm -m node -o delete
}
verify() { dd if="$lun" bs=1M count=2 iflag=direct status=none | cmp - expected; }

# keep_writing writes blocks past the page cache and reads them back, until /run/stop exists. An error ends it. The file
# "expected" gets the same writes.
keep_writing() {
  local rounds=0 at
  until [ -e /run/stop ]; do
    at=$((rounds * 37 % 128))
    head -c 16K /dev/urandom >/run/block
    dd if=/run/block of="$lun" bs=16K seek=$at oflag=direct status=none
    dd if=/run/block of=expected bs=16K seek=$at conv=notrunc status=none
    dd if="$lun" bs=16K skip=$at count=1 iflag=direct status=none | cmp - /run/block
    rounds=$((rounds + 1))
    echo $rounds >/run/rounds
    sleep 1
  done
  echo "the host wrote and verified $rounds times"
}
still_writing() {
  local before
  before=$(cat /run/rounds)
  advanced() { [ "$(cat /run/rounds)" -gt $((before + 1)) ]; }
  await advanced
}

step_set-up() {
  say install
  dpkg -i /mnt/ashlar_*.deb >/dev/null
  say setup
  mkdir /srv/temporary
  ashlar setup --disk /srv/temporary --pool temporary -o json | jq -r .admin_password >password
  say fewer copysets # setup creates 100, which take too long to rebuild in emulation
  ashlar disk remove /srv/temporary --force
  await ashlar pool delete temporary --force
  local metaserver
  metaserver=$(pgrep -f 'ashlar metaserver')
  echo 'overrides: {metaserver: {copysets-per-chunkserver: 2}}' >>/etc/ashlar/machine.yaml
  await not test -e "/proc/$metaserver"
  await ashlar pool list
  say add
  ashlar disk add "$(device ONE)" "$(device THREE)" --format
  ashlar disk add "$(device TWO)" --format --encrypt
  sed -i -E 's|^( *)dir: /srv/ashlar/(disk-[23])$|&\n\1overrides: {zone: \2}|' /etc/ashlar/machine.yaml
  say three replicas
  await complete
  ashlar volume create v --size 64MiB
  ashlar volume bind v --to iqn.2026-11.dev.ashlar.test:vm --commands linux >attach.sh
  untouched_tables
}

step_replace() {
  await complete
  attach
  head -c 2M /dev/urandom >expected
  dd if=expected of="$lun" bs=1M oflag=direct status=none
  echo 0 >/run/rounds
  keep_writing &
  local writer=$!

  say pull a disk by mistake
  ask pull TWO
  await disk TWO '.state == "missing"'
  still_writing
  ask plug TWO
  await complete

  say pull a disk for good
  ask pull ONE
  await disk ONE '.state == "missing"'
  ashlar status || true
  still_writing
  say replace it
  ask replace ONE SPARE "$(cat password)"
  await complete
  disk SPARE .encrypted # like all new disks since the first encrypted one
  ashlar disk list

  still_writing
  touch /run/stop
  wait $writer
  verify
  dmesg | not grep "I/O error, dev $(basename "$(realpath "$lun")"),"
  detach
  untouched_tables
}

step_moved() {
  await complete
  ashlar disk list
  disk TWO .encrypted
  attach
  verify
  detach
  untouched_tables

  say health
  await disk SPARE '.health == "ok" and .drives[0].temperature_celsius > 0' # SATA
  await disk TWO '.health == "ok" and .drives[0].wear_percent == 0'         # NVMe
  await disk THREE '.health == "unknown"'                                   # QEMU's SCSI disk has no SMART
  ask warn TWO
  systemctl restart ashlar-disks # it would read the drive again only after ten minutes
  await disk TWO '.health == "failing"'
  ashlar status >status || true
  cat status
  has 'ashlar disk replace' status
}

"step_$1"
say passed
