#!/bin/bash
# host.sh META STEP… - tests "ashlar host" against the cluster at META. The binary is in the shared directory.
# The cluster has the gateways 1 to 3, and the volumes that the steps name. Somebody else acts on these lines:
#   @@@ kill ROLE…     @@@ start ROLE…     @@@ admin ARGUMENT…
# and then writes the number of lines done to the file "done" in the shared directory.
set -eEuo pipefail
trap '[ $BASH_SUBSHELL != 0 ] || { echo "FAIL in line $LINENO: $BASH_COMMAND"; state; }' ERR
export ASHLAR_META=$1
shift
nobody=127.0.0.1:1 # no metaserver listens here
dir=/var/lib/ashlar-host
database=/etc/iscsi # of open-iscsi, which Debian 13 has moved
[ -d $database/nodes ] || database=/var/lib/iscsi

say() { read -r up _ </proc/uptime; echo "--- [$up] $*"; }
state() { ashlar host list; multipath -ll; iscsiadm -m session; dmsetup info -c; grep mapper /proc/mounts; } 2>&1
await() { # SECONDS COMMAND…
  local end=$((SECONDS + $1))
  shift
  until "$@"; do
    [ $SECONDS -lt $end ] || { echo "timed out: $*"; return 1; }
    sleep .5
  done
}
ask() {
  local before
  before=$(cat /share/done)
  echo "@@@ $*"
  answered() { [ "$(cat /share/done)" != "$before" ]; }
  await 120 answered
}
is() { [ "$1" = "$2" ] || { echo "got '$1', want '$2'"; return 1; }; }
refused() { # TEXT COMMAND…: the command fails, and says TEXT
  local text=$1 out
  shift
  if out=$("$@" 2>&1); then echo "it succeeded: $*: $out"; return 1; fi
  grep -qF -- "$text" <<<"$out" || { echo "$*: got '$out', want '$text'"; return 1; }
}
field() { ashlar host list -o json | jq -r --arg v "$1" ".[] | select(.volume == \$v) | $2"; }
bound() { ashlar volume show "$1" -o json | jq -r '[.bindings[]?.host] | join(",")'; }
sessions() { is "$(grep -lsx LOGGED_IN /sys/class/iscsi_session/*/state | /run/neighbour omit | wc -l)" "$1" >/dev/null; }
put() { head -c 256k /dev/urandom >/run/piece; dd if=/run/piece of="$1" bs=64k conv=fsync status=none; }
present() {
  ls -A /sys/class/iscsi_session
  ls -A $dir
  dmsetup ls
  find /etc/iscsi /var/lib/iscsi -name '*ashlar*'
  grep '^/' /etc/multipath/wwids
  grep mapper /proc/mounts
}
clean() { # nothing is left on the host, and its other storage is unchanged
  is "$(present 2>/dev/null | /run/neighbour omit)" ""
  /run/neighbour check
}
wrap() { # TOOL SCRIPT: ashlar runs the script in its place, with the tool in $real
  printf '#!/bin/bash\nreal=%s\n%s\n' "$(PATH=${PATH#*:} command -v "$1")" "$2" >"/run/wrap/$1"
  chmod +x "/run/wrap/$1"
}
unwrap() { rm -f /run/wrap/*; hash -r; }
killed() { # COMMAND…: a wrapper kills it
  local status=0
  "$@" || status=$?
  unwrap
  is $status 137
}

boot() {
  modprobe -a 9p 9pnet_virtio dm-multipath dm-service-time scsi_dh_alua
  mkdir -p /share /run/wrap
  mountpoint -q /share || mount -t 9p -o msize=512000 share /share
  cmp -s /share/ashlar /usr/local/bin/ashlar || cp /share/ashlar /usr/local/bin/
  PATH=/run/wrap:$PATH
}
start_multipathd() {
  pgrep -x multipathd >/dev/null || multipathd
  answers() { multipathd show daemon | grep -qE 'idle|running'; }
  await 60 answers
}

step_missing() {
  refused "install multipath-tools" ashlar host attach a
  is "$(bound a)" ""
  start_multipathd
  mv /sbin/iscsiadm /sbin/iscsiadm.away
  refused "install open-iscsi" ashlar host attach a
  mv /sbin/iscsiadm.away /sbin/iscsiadm
  is "$(bound a)" ""
  clean
}

step_basic() {
  wrap iscsiadm 'echo "$*" >>/run/arguments; exec $real "$@"'
  ashlar host attach a --fs ext4 --mount "/mnt/a b" >/run/first &
  dev=$(ashlar host attach a --fs ext4 --mount "/mnt/a b")
  wait $!
  unwrap
  is "$(cat /run/first)" "$dev"
  is "$(findmnt -no SOURCE "/mnt/a b")" "$dev"
  is "$(bound a)" ashlar-vm
  ashlar host list
  is "$(field a '"\(.state) \(.paths | length)"')" "healthy 3"
  /run/neighbour check
  multipath -ll "${dev##*/}" | tee /run/topology
  # Each gateway is a path group. By default, newer versions of multipathd would alternate between the two that are not optimized.
  is "$(grep -c 'prio=50 status=active' /run/topology) $(grep -c prio=10 /run/topology) $(grep -c queue_if_no_path /run/topology)" "1 2 1"

  say secrets
  secret=$(jq -er .chap.secret $dir/*.json)
  [ ${#secret} -ge 12 ]
  is "$({ cat /run/arguments; ashlar host list -o json; } | grep -cF -- "$secret")" 0
  is "$(grep -rlF -- "$secret" /etc /var/lib | xargs stat -c %a | xargs)" "600 600 600 600"

  say in use
  put "/mnt/a b/file"
  exec 7<"/mnt/a b/file"
  refused "is in use" ashlar host detach a
  exec 7<&- 7<"$dev"
  refused "a process has it open" ashlar host detach a
  exec 7<&-
  is "$(bound a)" ashlar-vm
  ashlar host attach a --mount "/mnt/a b"
  cmp /run/piece "/mnt/a b/file"
  is "$(ashlar host detach "/mnt/a b" -o json | jq .unbound)" true
  is "$(bound a)" ""
  clean
}

step_content() {
  refused "has ext4, not xfs" ashlar host attach a --fs xfs --mount /mnt/a
  is "$(bound a)" ""
  clean
  dev=$(ashlar host attach b)
  refused "has no file system" ashlar host attach b --mount /mnt/b
  say a stale mount
  mount -t tmpfs other /mnt
  refused "other is already mounted at /mnt" ashlar host attach b --fs ext4 --mount /mnt
  umount /mnt
  untouched() {
    local before
    before=$(head -c 2M "$dev" | cksum)
    refused "$1" ashlar host attach b --fs ext4 --mount /mnt/b
    is "$(head -c 2M "$dev" | cksum)" "$before"
  }
  say a damaged file system
  mkfs.ext4 -q "$dev"
  dd if=/dev/zero of="$dev" bs=4k count=1 oflag=direct status=none
  untouched "may be a damaged file system"
  blkdiscard -f "$dev"
  say unreadable
  wrap blkid 'echo "blkid: error: $4: Input/output error" >&2; exit 2'
  untouched "cannot be identified"
  unwrap
  say a partition table
  echo ,32M | sfdisk -q --no-reread --no-tell-kernel "$dev"
  untouched "a partition table (dos)"
  kpartx -as -p -part "$dev"
  exec 7<"$dev-part1"
  refused "is in use" ashlar host detach b
  exec 7<&-
  say the disk of a guest
  ashlar host detach b
  ashlar host attach b --guest
  udevadm settle
  is "$(dmsetup ls | /run/neighbour omit | cut -f1)" "${dev##*/}"
  blkdiscard -f "$dev"
  ashlar host detach b
  clean
}

step_killed() {
  local attach=(ashlar host attach c --fs xfs --mount /mnt/c) die='kill -9 $PPID $$'
  say with the database of open-iscsi locked
  wrap iscsiadm '[[ $* != *"-m node"* ]] && exec $real "$@"; ln /run/lock/iscsi/lock /run/lock/iscsi/lock.write; '"$die"
  killed "${attach[@]}"
  say after a login
  wrap iscsiadm '$real "$@" || exit; [[ $* != *--login* ]] || '"$die"
  killed "${attach[@]}"
  say repair undoes it
  undone() { ashlar host repair && [ -z "$(ls -A $dir)" ]; }
  await 60 undone
  clean
  say in mkfs.ext4, before the superblock
  wrap mkfs.ext4 '$real "$@" && dd if=/dev/zero of="${!#}" bs=4k count=1 oflag=direct; '"$die"
  killed ashlar host attach c --fs ext4 --mount /mnt/c
  say in mkfs.xfs, after the superblock
  wrap mkfs.xfs '$real "$@" & until dd if="${!#}" bs=4k count=1 iflag=direct | grep -qa ^XFSB || ! kill -0 $!; do :; done; kill -9 $!; '"$die"
  killed "${attach[@]}"
  echo "sb_inprogress: $(od -An -tu1 -j126 -N1 "$(field c .device)")"
  ashlar host detach c
  say after the mount
  wrap mount '$real "$@"; '"$die"
  killed "${attach[@]}"
  put /mnt/c/file
  "${attach[@]}"
  cmp /run/piece /mnt/c/file
  say in a detach
  wrap multipath '$real "$@"; [ $1 != -f ] || '"$die"
  killed ashlar host detach c
  wrap iscsiadm '$real "$@"; '"$die"
  killed ashlar host detach c
  ashlar host detach c
  is "$(bound c)" ""
  clean
}

step_resize() {
  ashlar host attach c --mount /mnt/c
  ashlar host attach a --mount /mnt/a
  say a clone of a mounted XFS
  ask admin volume snapshot create c --name s
  ask admin volume clone c@s copy
  ashlar host attach copy --mount /mnt/copy
  cmp /mnt/{c,copy}/file
  ashlar host detach copy
  say with a path down
  ask kill gateway-3
  await 60 sessions 4
  ask admin volume resize a --size 256M
  ask admin volume resize c --size 640M
  refused degraded ashlar host repair
  [ "$(df -m --output=size /mnt/a | tail -1)" -gt 200 ]
  [ "$(df -m --output=size /mnt/c | tail -1)" -gt 550 ]
  ask start gateway-3
  await 90 ashlar host repair
  is "$(grep . /sys/block/{sd,dm-}*/size | /run/neighbour omit | cut -d: -f2 | sort -n | uniq -c | xargs)" "4 524288 4 1310720"
  ashlar host detach c
  say sessions without a state file
  umount /mnt/a
  rm $dir/*.json
  ashlar host repair
  clean
  ashlar host detach a
  is "$(bound a)" ""
}

step_gateways() {
  ask kill gateway-2 gateway-3
  ask admin gateway remove gateway-2
  ask admin gateway remove gateway-3
  ashlar host attach a --mount /mnt/a
  is "$(field a '"\(.state) \(.paths | length)"')" "healthy 1"
  say a new gateway, without a metaserver
  ashlar host repair --watch --meta $nobody &
  local watch=$!
  ask start gateway-2
  two() { [ "$(field a '[.paths[] | select(.up)] | length')" = 2 ]; }
  await 120 two
  kill $watch
  wait $watch
  say a write waits while all gateways are down
  ask kill gateway-1 gateway-2
  put /mnt/a/waited &
  local writer=$!
  failed() { ! multipathd show paths format '%t %s' | grep -q 'active.*ASHLAR'; }
  await 120 failed
  is "$(field a .state)" failed
  kill -0 $writer
  say a new gateway that only the metaserver knows
  ask start gateway-3
  refused "has no path" ashlar host repair --meta $nobody
  found() { ashlar host repair || true; sessions 1; }
  await 120 found
  wait $writer
  dd if=/mnt/a/waited iflag=direct bs=64k status=none | cmp - /run/piece

  say detach without paths, disks and cluster
  ask kill gateway-3
  await 60 sessions 0
  echo dirty >/mnt/a/lost
  echo 1 >"/sys/block/$(field a '.paths[0].disk')/device/delete"
  is "$(ashlar host detach a --meta $nobody -o json | jq .unbound)" false
  clean
  is "$(bound a)" ashlar-vm
  ashlar host detach a
  is "$(bound a)" ""
  ask start gateway-1 gateway-2 gateway-3
}

step_fenced() {
  dev=$(ashlar host attach b)
  exec 7<>"$dev"
  ask admin volume unbind --yes b
  await 60 sessions 0
  echo old | dd bs=4k conv=sync,fsync status=none >&7 &
  local writer=$!
  revoked() { ashlar host repair || true; field b .problem | grep -q "access revoked"; }
  await 120 revoked
  if wait $writer; then return 1; fi
  say a later write fails too
  udevadm settle
  is "$(dmsetup table "$dev" | grep -c queue_if_no_path)" 0
  refused "Input/output error" dd if=/dev/zero of="$dev" bs=4k count=1 oflag=direct
  refused "earlier binding" ashlar host attach b
  ashlar host detach b --force
  is "$(bound b)" ""
  refused "is in use after" ashlar host attach b
  exec 7<&-
  dev=$(ashlar host attach b)
  cmp -n 4096 "$dev" /dev/zero
  ashlar host detach b
  clean
}

step_forced() {
  say with a busy mount and a slow udev
  dev=$(ashlar host attach a --fs ext4 --mount /mnt/a)
  exec 7>/mnt/a/open
  echo kept >&7
  wrap iscsiadm 'if [[ $* == *--logout* ]]; then
      udevadm control --stop-exec-queue
      (sleep 10; udevadm control --start-exec-queue) &>/dev/null &
    fi
    exec $real "$@"'
  wrap dmsetup '[ $1 != remove ] || $real deps "${!#}" >/run/paths; exec $real "$@"'
  ashlar host detach a --force
  unwrap
  udevadm settle
  is "$(dmsetup table "$dev" | cut -d' ' -f3)" error
  is "$(cut -d' ' -f1 /run/paths)" 0 # multipathd had no path left to remove, so it could not replace that table
  is "$({ ls /sys/class/iscsi_session; grep mapper /proc/mounts; } | /run/neighbour omit)" ""
  exec 7>&-
  ashlar host attach a --mount /mnt/a
  is "$(cat /mnt/a/open)" kept
  ashlar host detach a
  clean
}

step_container() {
  # It has its own mounts, IPC and network, an empty /run and database of open-iscsi, and none of the daemons' tools.
  inside() {
    unshare --mount --ipc --net sh -ec 'for d in /run /etc/multipath '"$database"'; do mount -t tmpfs none $d; done
      for t in iscsiadm multipath multipathd dmsetup; do mount --bind /dev/null /sbin/$t; done; exec "$@"' sh "$@"
  }
  dev=$(ashlar host attach b)
  await 60 multipath -f "${dev##*/}" # udev may still have it open
  iscsiadm -m node -T "$(field b .target)" --logout
  inside ashlar host repair
  is "$(field b '"\(.state) \(.paths | length)"')" "healthy 3"
  inside ashlar host detach b
  clean
  ashlar host detach b
  refused hostPID unshare --pid --fork --net --mount-proc ashlar host attach b
}

# as_release_030 VOLUME gives the volume's iface record the transport that release 0.3.0 wrote.
as_release_030() { sed -i '1a iface.transport_name = tcp' $database/ifaces/ashlar-*"$(field "$1" .naa)"; }

step_upgrade() {
  local other=iqn.2026-11.com.example:other portal=10.0.2.15:3261 session disk records writer
  # A second tgtd, because a discovery at the neighbour's portal would replace its records.
  other_admin() { tgtadm --control-port 1 --lld iscsi "$@"; }
  truncate -s 16M /run/other.img
  tgtd --control-port 1 --iscsi portal=$portal
  await 60 other_admin --mode target --op new --tid 2 --targetname $other
  other_admin --mode logicalunit --op new --tid 2 --lun 1 --backing-store /run/other.img
  other_admin --mode target --op bind --tid 2 --initiator-address ALL
  ashlar host attach a --mount /mnt/a
  as_release_030 a
  other_login() {
    iscsiadm -m discovery -t sendtargets -p "$portal"
    iscsiadm -m node -T $other -p "$portal" --login
    session=$(dirname "$(grep -lx $other /sys/class/iscsi_session/*/targetname)")
    disk=/dev/disk/by-path/ip-$portal-iscsi-$other-lun-1
    await 60 test -b "$disk"
  }
  other_login
  is "$(cat "$session/initiatorname")" "$(field a .initiator)"
  records=$(grep -r . $database/nodes/$other)

  say the repair, during I/O
  exec 7<>"$disk"
  write_other() { dd if=/dev/zero bs=4k count=1 conv=fsync status=none >&7; }
  (until [ -e /run/stop ]; do put /mnt/a/file; write_other; sleep 1; done) &
  writer=$!
  ashlar host repair 2>&1 | tee /run/repaired
  grep -q "the target $other has the iface" /run/repaired
  is "$(ashlar host repair 2>&1)" "nothing to repair"
  touch /run/stop
  wait $writer
  /run/neighbour check
  say a new login with the old records
  iscsiadm -m node -T "$(field a .target)" -p "$(field a '.paths[0].portal')" --logout
  await 90 ashlar host repair

  say the other storage survives the detach, and stays usable
  ashlar host detach a
  write_other
  exec 7<&-
  is "$(grep -r . $database/nodes/$other)" "$records"
  iscsiadm -m session -r "${session##*session}" --logout
  iscsiadm -m node -T $other -p "$portal" --login

  say it gets the name of the host back, as the manual says
  iscsiadm -m node -T $other --logout
  other_login
  is "InitiatorName=$(cat "$session/initiatorname")" "$(cat /etc/iscsi/initiatorname.iscsi)"
  iscsiadm -m node -T $other --logout
  iscsiadm -m node -T $other -o delete
  iscsiadm -m discoverydb -t sendtargets -p "$portal" -o delete
  ashlar host repair
  clean
}

step_before_reboot() {
  ashlar host attach a --mount /mnt/a
  ashlar host attach a --persistent
  ashlar host attach c --mount /mnt/c
  echo persistent >/mnt/a/boot
  sync # the VM is then switched off without a shutdown
}

step_rebooted() {
  start_multipathd
  $(sed -n 's/^ExecStart=\(.*iscsiadm.*\)/\1/p' /lib/systemd/system/open-iscsi.service) # the VM has no systemd
  sessions 3
  is "$(field c .state)" stale
  ashlar host repair --meta $nobody
  is "$(cat /mnt/a/boot)" persistent
  is "$(ashlar host list -o json | jq -r '[.[] | .volume, .state] | join(" ")')" "a healthy"
  ashlar host detach a
  clean
  ashlar host detach c
  is "$(bound a)$(bound c)" ""
}

boot
for step; do
  say "$step"
  "step_$step"
done
say passed
