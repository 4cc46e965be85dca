#!/bin/bash
# proxmox.sh PORT NAME - install the Proxmox VE storage plugin, and run node.pl of test/platforms as the node NAME for the
# test at PORT. The files are in the directory of "run.sh --share", with Proxmox's own modules in "libraries" if it exists.
set -eEuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND"' ERR
modprobe -a 9p 9pnet_virtio dm-multipath dm-service-time scsi_dh_alua
mount -t 9p -o ro,cache=loose,msize=512000 share /mnt
ln -s /mnt/ashlar /usr/bin/ashlar
ln -sfn /proc/self/fd /dev/fd
install -D -m644 -t /usr/share/perl5/PVE/Storage/Custom /mnt/AshlarPlugin.pm
mkdir -p /etc/pve/priv
multipathd
ashlar host repair --watch >/run/repair.log 2>&1 &

# The test's shell commands can use these functions.
cat >/run/functions <<'END'
set -o pipefail
pattern() { perl -e 'print substr("$ARGV[0]\n" x 65536, 0, 65536)' "$1"; }
# put DEVICE N TEXT fills the Nth 64 KiB with TEXT. has DEVICE N TEXT checks that, through the page cache.
put() { pattern "$3" | dd of="$1" bs=64k seek="$2" iflag=fullblock oflag=direct conv=nocreat,notrunc,fsync status=none; }
has() { cmp <(pattern "$3") <(dd if="$1" bs=64k skip="$2" count=1 iflag=fullblock status=none); }

await() { # COMMAND…: it succeeds within 3 minutes
  local end=$((SECONDS + 180))
  until "$@"; do
    [ $SECONDS -lt $end ] || { echo "not within 3 minutes: $*"; return 1; }
    sleep .3
  done
}

# hold DEVICE keeps the device open, as QEMU does, until "let_go".
hold() { exec 5<>"$1"; sleep 3600 >/dev/null 2>&1 & echo $! >/run/holder; exec 5>&-; }
let_go() { kill "$(</run/holder)"; await test ! -e "/proc/$(</run/holder)/fd/5"; }

# start_writing DEVICE N writes the numbers from N on, each to its own sector, until "stop_writing" prints the next number.
start_writing() {
  rm -f /run/stop /run/stopped
  echo "$2" >/run/next
  (
    for ((n = $2; n < 30000; n++)); do
      [ ! -e /run/stop ] || break
      printf '%-511d\n' $n | dd of="$1" bs=512 seek=$n oflag=direct conv=nocreat,notrunc status=none
      echo $((n + 1)) >/run/next.new
      mv /run/next.new /run/next
      sleep .1
    done
    touch /run/stopped
  ) >/run/writer.log 2>&1 &
}
passed() { [ "$(</run/next)" -gt "$1" ] || [ -s /run/writer.log ]; }
still_writing() { await passed $(($(</run/next) + 2)); ! grep . /run/writer.log; }
stop_writing() { still_writing; touch /run/stop; await test -e /run/stopped; cat /run/next; }
has_numbers() { cmp <(printf '%-511d\n' $(seq 0 $(($2 - 1)))) <(dd if="$1" bs=512 count="$2" status=none); }

# leftovers prints whatever the plugin has left on the node, or has changed of its other storage.
leftovers() {
  /run/neighbour check || true
  find /sys/class/iscsi_session /var/lib/ashlar-host -mindepth 1 -maxdepth 1 ! -name '*.lock' | /run/neighbour omit
  find /sys/block -name 'dm-*' | /run/neighbour omit
  find /dev/ashlar -type l
}
END
perl -T /mnt/node.pl "$1" "$2" / "$([ ! -d /mnt/libraries ] || echo /mnt/libraries)"
