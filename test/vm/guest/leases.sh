#!/bin/bash
# leases.sh PORT NAME - be the e2e.LeaseHost NAME, and run the shell commands that the test sends from PORT.
# A command ends with a NUL. So does its response, which is the exit status, a space and the output.
# The commands can use the functions below. The VM needs "run.sh --watchdog".
set -euo pipefail
port=$1
hostname "$2"

# The shared volume has the slots of sbd at its start. Then follow, a MiB each, the lockspace, two leases and a counter.
export volume=/run/volume
kept=space:kept:$volume:$((2 << 20))
turns=space:turns:$volume:$((3 << 20))
lockspace() { echo "space:$1:$volume:$((1 << 20))"; } # HOST_ID

format() { # OPTION… of sbd
  sbd -d $volume "$@" create
  sanlock direct init -s "$(lockspace 0)"
  sanlock direct init -r "$kept"
  sanlock direct init -r "$turns"
}

# join HOST_ID starts sbd and sanlock, each with a watchdog of its own. sbd has no Pacemaker to keep it alive without the volume.
join() {
  SBD_PACEMAKER=no SBD_SYNC_RESOURCE_STARTUP=no sbd -d $volume -w /dev/watchdog0 -5 1 watch
  wdmd -w /dev/watchdog1
  sanlock daemon -e "$(hostname)"
  for _ in $(seq 100); do sanlock client status >/dev/null 2>&1 && break; sleep .3; done
  sanlock client add_lockspace -s "$(lockspace "$1")"
  touch /run/joined
}

# keep tries to get the lease "kept" until it has it, and never releases it. Each failure adds its error to /run/refusals.
keep() {
  touch /run/refusals
  while :; do
    sanlock client command -r "$kept" -c /bin/sh -c 'echo $$ >/run/holder; exec sleep infinity' 2>&1 |
      sed -n 's/^acquire done -/-/p' >>/run/refusals || true
    sleep 10
  done
}

holds() { [ -s /run/holder ] && kill -0 "$(</run/holder)"; }

# count increments the counter under the lease "turns", until /run/stop exists. /run/counted gets each value that it has written.
count() {
  cat >/run/increment <<'SCRIPT'
set -e
n=$(($(dd if=$volume bs=4k skip=1024 count=1 iflag=direct status=none | tr -d '\0') + 1))
sleep 1
printf %d $n | dd of=$volume bs=4k seek=1024 oflag=direct conv=sync,nocreat status=none
echo $n >>/run/counted
SCRIPT
  touch /run/counted
  until [ -e /run/stop ]; do
    sanlock client command -r "$turns" -c /bin/sh /run/increment >>/run/count.log 2>&1 || true
    sleep $((2 + RANDOM % 4))
  done
  touch /run/stopped
}

renewed() { sanlock direct read_leader -s "$(lockspace "$1")" | sed -n 's/^timestamp //p'; } # HOST_ID

# paths prints the portal of each working path to the volume, and the priority of the path.
paths() {
  local disk priority session
  multipathd show paths raw format '%d %p %t %T %s' | awk '/ active +ready +ASHLAR/ { print $1, $2 }' | while read -r disk priority; do
    session=$(readlink -f "/sys/block/$disk/device" | grep -o 'session[0-9]*')
    cd "/sys/class/iscsi_connection/connection${session#session}:0"
    echo "$(<persistent_address):$(<persistent_port) $priority"
  done
}

# sessions prints the number of working sessions, without the neighbour's.
sessions() { echo $(($(grep -lx LOGGED_IN /sys/class/iscsi_session/*/state | wc -l) - 1)); }

modprobe softdog
modprobe i6300esb
touch /run/syslog
busybox syslogd -O /run/syslog
tail -f /run/syslog | grep --line-buffered -E ' (sbd|sanlock|wdmd|multipathd)' & # the console outlives a reset
# udev would probe the volume each time that sanlock closes it, which takes most of an emulated CPU.
echo 'KERNEL=="dm-*", OPTIONS+="nowatch"' >/etc/udev/rules.d/99-nowatch.rules
udevadm control --reload
multipathd
for _ in $(seq 100); do multipathd show daemon | grep -q idle && break; sleep .3; done

exec 3<>"/dev/tcp/10.0.2.2/$port"
set +e
n=0
while IFS= read -r -d '' -u 3 command; do
  output=/run/output.$((n++)) # a command in the background keeps its file
  (
    set -e
    eval "$command"
  ) </dev/null >$output 2>&1 3>&-
  printf '%d %s\0' $? "$(<$output)" >&3
done
