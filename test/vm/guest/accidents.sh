#!/bin/bash
# accidents.sh STEP PORT - one boot of a cluster of two machines with three encrypted disks. The share has the packages in old/ and
# new/. The test that listens at PORT is the host, and writes all the time.
#   upgrade        set up with the old package, and upgrade to the new one; ends with a power cut
#   network-down   eth1, with the second portal, has no link at boot; then two file systems shut down; ends with a power cut
#   swapped        the drives ONE and THREE are in each other's machine
# After the upgrade, the script only causes faults and reads the cluster's state. It repairs nothing.
#
# The machine "first" is the VM itself, with systemd, the metaserver, the gateway, and the drives in the slots vdb and vdc. The machine
# "second" runs in namespaces without systemd, and has the slot vdd. Neither can open the other's drives.
set -eEuo pipefail
trap 'echo "line $LINENO, called from ${BASH_LINENO[*]}: $BASH_COMMAND"; diagnose' ERR
export DEBIAN_FRONTEND=noninteractive
exec 3<>"/dev/tcp/10.0.2.2/$2"
second_portal=192.0.2.15
initiator=iqn.2026-11.dev.ashlar.test:vm # the host has the name of the VM's initiator, so that this can discover its target

say() { echo "--- $* ($SECONDS s)"; }
not() { ! "$@"; }
has() { grep "$@" >/dev/null; } # unlike grep -q, it reads its whole input
diagnose() {
  lsblk -o NAME,SERIAL,FSTYPE,MOUNTPOINTS
  ashlar status || true
  ashlar disk list --all || true
  journalctl -b -u ashlar-disks -u second -n 60 -o cat | cut -c1-400
  journalctl -b -u ashlar -n 40 -o cat | cut -c1-400
  find /second/log /second/lib -name '*.log' -exec tail -n 30 {} + | cut -c1-400
}
await() {
  local end=$((SECONDS + 240))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || { "$@" && return; return 1; }
    sleep 3
  done
}

# ask WORD… has the test do something outside the VM.
ask() {
  local reply
  echo "$*" >&3
  read -r -u 3 reply
  [ "$reply" = ok ]
}

power_cut() {
  say power cut
  echo 0 >/dev/ttyS1
  echo b >/proc/sysrq-trigger
}

# complete SERIAL: all three disks work and are encrypted, that one is in the second machine, and no replica is missing.
complete() {
  ashlar disk list -o json | jq -e --arg serial "$1" '.disks | length == 3 and all(.state == "ok" and .encrypted) and
    map(select(.machine == "second").serial) == [$serial]' &&
    { ashlar status -o json || true; } | jq -e '.copysets > 0 and .copysets_degraded + .copysets_without_quorum == 0' &&
    ashlar chunkserver list -o json | jq -e '[.. | .copysets? | numbers] | unique | length == 1'
}

# configure_networks gives eth1 an address while it has a link, which is the default of systemd-networkd.
configure_networks() {
  sed -i '/^Gateway=/d' /etc/systemd/network/eth0.network # so that nothing for the second network leaves through the first
  printf '[Match]\nName=eth1\n[Network]\nAddress=%s/24\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n' $second_portal \
    >/etc/systemd/network/eth1.network
  printf '[Network]\nAddress=10.0.2.16/24\n' >>/etc/systemd/network/eth0.network
  # Without a link this unit fails, by default after two minutes.
  mkdir /etc/systemd/system/systemd-networkd-wait-online.service.d
  printf '[Service]\nExecStart=\nExecStart=/lib/systemd/systemd-networkd-wait-online --timeout=15\n' \
    >/etc/systemd/system/systemd-networkd-wait-online.service.d/timeout.conf
  networkctl reload
  await has_second_address
}
has_second_address() { ip -o address show dev eth1 | has -F " $second_portal/"; }

# install_second makes the second machine start now and at each boot. It starts before the first has mounted a disk, because its
# copy of such a mount would keep the file system in use.
install_second() {
  mkdir -p /second/{srv,lib,log,run}
  cp -a /etc /second/etc
  touch /second/no-drive
  install /dev/stdin /second/init <<'INIT'
#!/bin/bash -e
echo second >/proc/sys/kernel/hostname
umount /dev/vdd
for slot in vdb vdc; do mount --bind /second/no-drive /dev/$slot; done
mount --bind /second/etc /etc
mount --bind /second/srv /srv
mount --bind /second/lib /var/lib/ashlar
mount --bind /second/log /var/log
mount -t tmpfs run /second/run
mkdir /second/run/udev
mount --bind /run/udev /second/run/udev
mount --rbind /second/run /run
[ ! -e /etc/ashlar/machine.yaml ] || ashlar machine run &
echo >/second/started
while :; do sleep 1000 & wait; done
INIT
  mkfifo /second/started
  cat >/etc/systemd/system/second.service <<'UNIT'
[Unit]
After=network-online.target
Wants=network-online.target
Before=ashlar-disks.service
[Service]
ExecStartPre=mount --bind /second/no-drive /dev/vdd
ExecStart=unshare --mount --uts --pid --fork --kill-child --mount-proc /second/init
ExecStartPost=cat /second/started
KillSignal=SIGKILL
[Install]
WantedBy=multi-user.target
UNIT
  systemctl --quiet enable --now second.service
}
on_second() { nsenter --target "$(pgrep -P "$(systemctl show --value --property MainPID second)")" --mount --uts --pid "$@"; }

set_up() {
  say install the old package
  mount -t 9p -o msize=512000 share /mnt
  dpkg -i /mnt/old/ashlar_*.deb >/dev/null
  configure_networks
  install_second
  sync

  say setup
  mkdir /srv/temporary
  ashlar setup --name first --address 10.0.2.15 --portal 10.0.2.15 --portal $second_portal --disk /srv/temporary --pool temporary >/dev/null
  say fewer copysets # setup creates 100, which take too long to rebuild in emulation
  ashlar disk remove /srv/temporary --force
  await ashlar pool delete temporary --force
  local metaserver
  metaserver=$(pgrep -f 'ashlar metaserver')
  echo 'overrides: {metaserver: {copysets-per-chunkserver: 2}}' >>/etc/ashlar/machine.yaml
  await not test -e "/proc/$metaserver"
  await ashlar pool list

  say add the disks
  ashlar disk add /dev/vdb /dev/vdc --format --encrypt --timeout 5m
  sed -i -E 's|^( *)dir: /srv/ashlar/(disk-2)$|&\n\1overrides: {zone: \2}|' /etc/ashlar/machine.yaml
  sync /etc/ashlar/machine.yaml /etc/ashlar
  on_second ashlar setup --join "$(ashlar machine token --roles chunkserver)" --address 10.0.2.16 --disk /dev/vdd --format --timeout 5m
  say three replicas
  await complete THREE

  ashlar volume create v --size 64MiB
  local target
  target=$(ashlar volume bind v --no-chap --to $initiator -o json | jq -r .target)
  ask attach "$target" $initiator
  ask verify the setup
}

step_upgrade() {
  set_up
  say upgrade
  local old new
  old=$(ashlar version -o json | jq -r .version)
  dpkg -i /mnt/new/ashlar_*.deb >/dev/null
  new=$(ashlar version -o json | jq -r .version)
  [ "$new" != "$old" ]
  ashlar cluster upgrade start --accept-pause
  ashlar cluster upgrade finish
  ashlar cluster upgrade status -o json | jq -e --arg new "$new" '[.daemons[].version] | unique == [$new]'
  await complete THREE
  ask verify the upgrade
  power_cut
}

step_network-down() {
  say one portal network is down
  not has_second_address
  await complete THREE
  ask verify a power cut with one network down
  not has_second_address

  say it returns
  ask connect eth1
  await has_second_address
  await iscsiadm -m discovery -t sendtargets -p $second_portal -o nonpersistent

  say two file systems shut down
  xfs_io -x -c shutdown /srv/ashlar/disk-1
  xfs_io -x -c shutdown /srv/ashlar/disk-2
  [ "$(dmesg | grep -c 'XFS.*Shutting down filesystem')" = 2 ]
  await ls /srv/ashlar/disk-{1,2}/CHUNKSERVER
  await complete THREE
  ask verify the shutdown of two file systems
  power_cut
}

step_swapped() {
  say two drives have swapped machines
  await complete ONE
  ashlar disk list
  ask verify the swap
}

"step_$1"
say passed
