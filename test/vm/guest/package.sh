#!/bin/bash
# package.sh STEP [ARGUMENT…] - one boot of a machine that runs ashlar from its package, and attaches one of its own volumes. The
# share has the packages in old/ and new/.
#   install   install, set up with --format, attach, write; ends with a reboot while the volume is mounted
#   grow      read, add a device and a directory, upgrade without a new login, report, shut down and start; ends with a power cut
#   missing   boot without the second device
#   remove    read, mount a disk late, purge, install again, read; then the same with the .tar.gz
#   keep      write, take a snapshot, and copy the recovery key out of the machine; ends with a power cut
#   recover   on a new system with the old devices: recover with the printed command, and read
#   adopt     on a new system: adopt daemons that have units of their own
#   adopted   they run after a reboot, and their units do not
#   release   for test-release.sh: with the arguments URL and VERSION, apt upgrades old/ from that repository while the host writes
set -eEuo pipefail
trap 'echo "line $LINENO, called from ${BASH_LINENO[*]}: $BASH_COMMAND"; ashlar cluster status --verbose || true; journalctl -b -u ashlar -n 20 -o cat | cut -c1-300' ERR
export DEBIAN_FRONTEND=noninteractive
mountpoint -q /mnt || mount -t 9p -o msize=512000 share /mnt

apt() { apt-get -qq -o Dpkg::Use-Pty=0 "$@"; }
say() { echo "--- $* ($SECONDS s)"; }
not() { ! "$@"; }
has() { grep "$@" >/dev/null; } # unlike grep -q, it reads its whole input
await() {
  local end=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || { "$@" && return; return 1; }
    sleep 2
  done
}
state() { systemctl show --value --property ActiveState ashlar; }
pids() { sort /sys/fs/cgroup/system.slice/ashlar.service/cgroup.procs; }
still_running() { [ -n "$1" ] && [ -z "$(comm -23 <(echo "$1") <(pids))" ]; }
disks_up() { [ "$(ashlar chunkserver list -o json | jq '[.. | objects | select(.state? == "up")] | length')" = "$1" ]; }
serving() { disks_up "$1" && ashlar gateway list -o json | jq -e '[.. | objects | select(.up? == true)] | length == 1'; }
versions() { ashlar cluster upgrade status -o json | jq -r '[.daemons[].version] | unique | join(" ")'; }
runs() { [ "$(versions)" = "$1" ]; }

# attach runs the commands that "volume bind" has printed, and sets lun.
attach() {
  sh -e attach.sh
  await compgen -G '/dev/disk/by-path/*-lun-0'
  lun=$(compgen -G '/dev/disk/by-path/*-lun-0')
}
detach() {
  umount /volume
  iscsiadm -m node --logout >/dev/null
  iscsiadm -m node -o delete
}
write() {
  head -c 4M /dev/urandom >"/volume/$1"
  sha256sum "/volume/$1" >>sums
}
read_back() {
  await serving 3
  attach
  mount "$lun" /volume
  sha256sum --check sums
  detach
}

step_install() {
  say install
  apt install /mnt/old/ashlar_*.deb
  systemd-analyze verify --man=no ashlar.service 2>&1 | not grep .
  ls /usr/share/man/man1/ashlar-setup.1.gz /usr/share/ashlar/ashlar.{rules.yml,dashboard.json} /usr/share/ashlar/openapi.json
  bash -c '. /usr/share/bash-completion/bash_completion && __load_completion ashlar && complete -p ashlar'
  not systemctl is-enabled ashlar
  systemctl start ashlar # before setup, this does nothing
  [ "$(state)" = inactive ]

  set_up
  echo "$lun /volume ext4 _netdev,nofail,x-systemd.device-timeout=300s" >>/etc/fstab
  systemctl daemon-reload
  mount /volume
  sysctl -qw vm.dirty_writeback_centisecs=0
  write before-reboot # stays in the page cache until the shutdown unmounts the volume
}

# set_up creates a cluster and a volume, and attaches and formats it.
set_up() {
  say setup
  ashlar setup --disk /dev/disk/by-id/virtio-one --format
  [ "$(state)" = active ]
  [ "$(findmnt -no FSTYPE /srv/ashlar/disk-1)" = xfs ]

  say attach
  ashlar volume create v --size 256MiB
  ashlar volume bind v --to iqn.2026-11.dev.ashlar.test:vm --commands linux >attach.sh
  attach
  mkfs.ext4 -q "$lun"
  mkdir /volume
}

# check_sandbox: the daemons have no more than CAP_SYS_NICE, cannot write elsewhere, and can still tune themselves.
check_sandbox() {
  local pid
  for pid in $(pids); do
    [ "$(stat -c %U "/proc/$pid")" = ashlar ]
    has '^CapEff:.0*800000$' "/proc/$pid/status"
    not touch "/proc/$pid/root/var/probe" 2>/dev/null
  done
  pid=$(pgrep -of 'ashlar chunkserver')
  has -z madvdontneed=0 "/proc/$pid/environ"
  for task in "/proc/$pid/task"/*; do cat "/proc/${task##*/}/timerslack_ns" || true; done | has -x 2000000
  journalctl -u ashlar -o cat | not grep -iE 'permission denied|not permitted|read-only file system|not supported by protocol'
}

# check_aio: the only chunkserver can use asynchronous I/O. Only a read of scattered blocks creates an AIO context.
check_aio() {
  local pid
  pid=$(pgrep -f 'ashlar chunkserver')
  dd if=/dev/urandom of=/volume/scattered bs=256K count=1 oflag=direct status=none
  for block in 9 1 5 3 7; do
    dd if=/dev/urandom of=/volume/scattered bs=4K count=1 seek=$block oflag=direct conv=notrunc status=none
  done
  uses_aio() { dd if=/volume/scattered of=/dev/null bs=256K iflag=direct && has '\[aio\]' "/proc/$pid/maps"; }
  await uses_aio
}

# keep_writing writes blocks past the page cache and reads them back, until the upgrade is done. An error ends it.
keep_writing() {
  local rounds=0
  until [ -e /run/upgraded ]; do
    head -c 16K /dev/urandom >/run/blocks
    dd if=/run/blocks of=/volume/busy bs=4K oflag=direct conv=notrunc status=none
    dd if=/volume/busy bs=16K iflag=direct status=none | cmp - /run/blocks
    rounds=$((rounds + 1))
    sleep .2
  done
  echo "the host wrote and verified $rounds times"
}

# check_upgrade VERSION [COMMAND…] runs COMMAND and upgrades the cluster. The service and the gateway keep their processes, and the
# host keeps its connection while it writes.
check_upgrade() {
  kept() {
    systemctl show --property MainPID,NRestarts,ActiveState ashlar
    pgrep -f 'ashlar gateway'
    ss -Htn state established '( dport = :3260 )' | awk '{ print $3, $4 }'
  }
  kept | tee /run/kept
  dmesg --clear
  keep_writing &
  "${@:2}"
  say cluster upgrade
  ashlar cluster upgrade start --accept-pause # one machine has no redundancy
  touch /run/upgraded
  wait $!
  runs "$1"
  write after-handover
  sync
  kept | diff /run/kept -
  dmesg | not grep -iE 'connection|session|I/O error'
  journalctl -b -u ashlar -o cat | grep 'handover done'
  for pid in $(pids); do [ "/proc/$pid/exe" -ef /usr/bin/ashlar ]; done
}

# check_report: the sandbox hides nothing from the report, and the report has no secret.
check_report() {
  say cluster report
  mkdir /run/report
  (cd /run/report && ashlar cluster report -o json | tee /dev/stderr | jq -e '.missing == []' && tar xzf ./*.tar.gz && rm ./*.tar.gz)
  grep -rl 'handover done' /run/report
  not grep -rl 'PRIVATE KEY' /run/report
}

# check_shutdown: systemd does not restart the service after a shutdown, and the cluster starts again.
check_shutdown() {
  say cluster shutdown
  { ashlar cluster shutdown --yes 2>&1 || true; } | tee /dev/stderr | has 'logged in'
  sed -i '/ \/volume /d' /etc/fstab
  detach
  logged_out() { ashlar session list -o json | jq -e 'length == 0'; }
  await logged_out
  ashlar cluster shutdown --yes
  stopped() { [ "$(state)" = inactive ]; }
  await stopped
  [ "$(systemctl show --value --property Result ashlar)" = success ]
  not pgrep -u ashlar
  systemctl start ashlar
  await serving 3
  attach
  mount "$lun" /volume
  write after-shutdown
  detach
}

step_grow() {
  say after the reboot
  await serving 1
  await mountpoint /volume
  sha256sum --check sums
  journalctl -b -1 -o cat _PID=1 | grep -E '^(Unmounted (volume|srv-ashlar)|Stopped ashlar\.service|ashlar.service:.*(Fail|Kill|timed out))' | cut -c1-14 |
    diff - <(printf '%s\n' 'Unmounted volu' 'Stopped ashlar' 'Unmounted srv-')
  check_aio
  check_sandbox

  say add disks
  before=$(pids)
  ashlar disk add /dev/disk/by-id/virtio-two --format
  mkdir -p /data/three # the service sees it read-only so far
  ashlar disk add /data/three
  await serving 3
  still_running "$before"
  ashlar disk list --local | tee /dev/stderr | has -w two # the serial number

  say upgrade
  before=$(pids) old=$(ashlar version -o json | jq -r .version)
  apt install /mnt/new/ashlar_*.deb
  new=$(ashlar version -o json | jq -r .version)
  [ "$old" != "$new" ]
  write after-upgrade
  sync
  still_running "$before"
  runs "$old"

  say a daemon that crashes keeps its version
  kill -9 "$(pgrep -f 'ashlar gateway')"
  write after-crash
  sync
  runs "$old"

  check_upgrade "$new"
  check_sandbox
  check_report
  check_shutdown

  say power cut
  sync -f /root
  echo 0 >/dev/ttyS1
  echo b >/proc/sysrq-trigger
}

step_missing() {
  say without the second device
  [ "$(state)" = active ]
  await serving 2
  names_disk() { ashlar cluster status | has 'is missing'; }
  await names_disk
  ashlar cluster status || true
  ashlar disk list --local
  [ -z "$(ls -A /srv/ashlar/disk-2)" ]
}

step_remove() {
  say the device is back
  read_back

  say a disk stays unmounted while the service is stopped
  systemctl stop ashlar
  umount /srv/ashlar/disk-2
  sleep 5
  not mountpoint /srv/ashlar/disk-2
  systemctl start ashlar
  await serving 3

  say purge
  apt purge ashlar
  check_removed

  say install again
  apt install /mnt/new/ashlar_*.deb
  systemctl is-enabled ashlar
  read_back

  say the archive
  apt remove ashlar
  tar xzf /mnt/old/*.tar.gz
  tar xzf /mnt/new/*.tar.gz
  ./ashlar_*dev*/install.sh
  read_back
  before=$(pids)
  ./ashlar_*+g000000000000*/install.sh
  still_running "$before"
  ashlar version | has -F +g000000000000
  /usr/local/share/ashlar/uninstall.sh
  check_removed
  find /usr/local -name '*ashlar*' | not grep .
}

# The steps keep and recover pass their files on a device of their own, because the system disk is replaced between them.
stick=/dev/disk/by-id/virtio-stick

step_keep() {
  say a cluster to lose
  apt install /mnt/new/ashlar_*.deb
  ashlar setup --disk /dev/disk/by-id/virtio-kept --format | tee /dev/stderr | has 'Copy the recovery key'
  cp /etc/ashlar/recovery-*.key recovery.key
  ashlar volume create v --size 256MiB
  echo -n a-chap-secret >secret
  ashlar volume bind v --to iqn.2026-11.dev.ashlar.test:vm --chap-user vm --chap-secret-file secret --commands linux |
    sed 's/ SECRET$/ a-chap-secret/' >attach.sh
  attach
  mkfs.ext4 -q "$lun"
  mkdir /volume
  mount "$lun" /volume
  write before-reinstallation
  detach
  ashlar volume snapshot create v --name s
  ashlar volume export v@s - | sha256sum >snapshot.sum
  ashlar user create anna --role viewer >token
  copied() { zcat /srv/ashlar/disk-1/records/*.gz | has '"table":"user".*"name":"anna"'; }
  await copied
  tar c recovery.key attach.sh sums snapshot.sum token | dd of=$stick conv=fsync status=none

  say power cut
  echo 0 >/dev/ttyS1
  echo b >/proc/sysrq-trigger
}

step_recover() {
  say on a new system
  useradd --system --user-group takes-the-id # the user ashlar gets another id than the files on the disk have
  apt install /mnt/new/ashlar_*.deb
  tar x <$stick
  not ashlar setup 2>refusal </dev/null
  cat refusal
  not has wipefs refusal
  command=$(grep -o 'ashlar recover [^"]*' refusal)

  say "$command"
  $command --recovery-key-file recovery.key --yes --timeout 5m
  [ "$(state)" = active ]
  systemctl is-enabled ashlar
  has /srv/ashlar/disk-1 /etc/ashlar/disks.json
  await serving 1
  attach
  mkdir /volume
  mount "$lun" /volume
  sha256sum --check sums
  write after-recovery
  detach
  ashlar volume export v@s - | sha256sum | diff snapshot.sum -
  ashlar context add anna - <token
  ashlar volume show v --context anna
  journalctl -u ashlar -o cat | not grep -iE 'permission denied|read-only file system'
}

# own_unit ROLE CONFIGURATION [REQUIRED] writes the file and the unit of a daemon, as an administrator would have.
own_unit() {
  echo "{identity-dir: /opt/storage/identity, $2}" >"/opt/storage/$1.yaml"
  printf '%s\n' '[Unit]' "${3:+Requires=own-$3.service}" '[Service]' User=storage Restart=always \
    "ExecStart=/usr/bin/ashlar $1 --config /opt/storage/$1.yaml" >"/etc/systemd/system/own-$1.service"
  systemctl add-wants own.target "own-$1.service"
}
own_daemons() { pgrep -f 'config /opt/storage'; }
# The service runs the four adopted daemons and a worker, each once and as their user.
service_runs_all() {
  [ "$(pgrep -au storage | awk '{ print $3 }' | sort | xargs)" = 'chunkserver etcd gateway machine metaserver worker' ]
}
known() { ashlar cluster status -o json | jq -ce '[.chunkservers[] | select(.state == "up").id], [.gateways[] | select(.up).name] | select(length == 1)'; }
known_is() { [ "$(known)" = "$1" ]; }

step_adopt() {
  say start by hand
  apt install /mnt/new/ashlar_*.deb
  user=storage
  useradd --system $user
  install -d -o storage /opt/storage /home/$user /data
  printf '[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/own.target
  own_unit etcd 'dir: /opt/storage/etcd'
  own_unit metaserver "dir: /home/$user/meta, replicas: 1, copysets-per-chunkserver: 2, lease: 30s, down-after: 30s" etcd
  own_unit chunkserver 'dir: /data/disk' metaserver
  own_unit gateway 'name: old-gateway' metaserver
  systemctl enable --now own.target
  await ashlar volume create v --size 64M
  await known_is $'[1]\n["old-gateway"]'

  say adopt
  ashlar setup --adopt --timeout 5m
  not own_daemons
  systemctl restart own.target
  not own_daemons
  service_runs_all
}

step_adopted() {
  await known_is $'[1]\n["old-gateway"]'
  ashlar volume show v
  not own_daemons
  service_runs_all
  journalctl -b -u ashlar -o cat | not grep -i 'read-only\|permission denied'
}

# documented PATTERN runs the commands of docs/reference/installation.md that match.
documented() { grep "^    .*$1" /mnt/installation.md | bash -ex; }

step_release() {
  say install the previous release
  apt install /mnt/old/ashlar_*.deb
  old=$(ashlar version -o json | jq -r .version)
  set_up
  mount "$lun" /volume
  write before-upgrade
  sync

  say add the repository
  cp /mnt/ashlar.asc .
  URL=$1 documented /etc/apt/
  upgrade_package() {
    say apt upgrade
    before=$(pids)
    documented 'apt update'
    still_running "$before"
    runs "$old"
  }
  [ "$old" != "$2" ]
  check_upgrade "$2" upgrade_package
  ashlar cluster upgrade finish
  check_sandbox

  say read
  umount /volume
  e2fsck -fn "$lun"
  mount "$lun" /volume
  sha256sum --check sums
  dmesg | not grep -iE 'connection|session|I/O error'
  detach
}

check_removed() {
  hash -r
  not command -v ashlar
  [ "$(state)" = inactive ]
  not pgrep -u ashlar
  ls /etc/ashlar/machine.yaml /srv/ashlar/disk-{1,2}/store/IDENTITY /data/three/store/IDENTITY
}

"step_$1" "${@:2}"
say "done"
