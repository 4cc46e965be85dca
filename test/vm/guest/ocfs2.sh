#!/bin/bash
# ocfs2.sh PORT N INITIATOR - be the node "nodeN" of ocfs2_test.go, and run the shell commands that the test sends from PORT.
# A command ends with a NUL. So does its response, which is the exit status, a space and the output.
set -euo pipefail
port=$1 n=$2 initiator=$3

# configure gives the node its identity and networks, for this boot and later ones.
configure() {
  echo "node$n" >/etc/hostname
  hostname "node$n"
  echo "InitiatorName=$initiator" >/etc/iscsi/initiatorname.iscsi
  printf '[Match]\nName=eth1\n[Link]\nMACAddress=52:54:00:00:01:0%s\n' "$n" >/etc/systemd/network/eth1.network
  printf '[Network]\nAddress=192.0.2.1%s/24\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n' "$n" >>/etc/systemd/network/eth1.network
  networkctl reload
  cat >/etc/systemd/system/host-loopback.service <<'UNIT'
[Unit]
Description=Route 127.0.0.0/8 to the host, where the portals are
DefaultDependencies=no
Wants=network-online.target
After=network-online.target
Before=iscsid.service open-iscsi.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sysctl -qw net.ipv4.conf.all.route_localnet=1
ExecStart=ip addr flush dev lo
ExecStart=ip route add 127.0.0.0/8 via 10.0.2.2 src 10.0.2.15
[Install]
WantedBy=multi-user.target
UNIT
  systemctl --quiet enable --now host-loopback.service
  systemctl try-restart iscsid.service
}

# paths prints the number of paths that multipath uses.
paths() { multipathd show paths raw format '%t %T' | awk '$0 ~ /^active +ready/ { n++ } END { print n + 0 }'; }

# write_paths DEV rewrites the first block, which holds no data, through each path. It prints "ok" or the error for each.
write_paths() {
  local path
  for path in "/sys/block/$(basename "$(readlink -f "$1")")"/slaves/*; do
    path=/dev/${path##*/}
    dd if="$path" of=/run/block bs=4k count=1 iflag=direct status=none
    if dd if=/run/block of="$path" bs=4k oflag=direct conv=nocreat status=none 2>/run/error; then
      echo ok
    else
      sed 's/.*: //' /run/error
    fi
  done
}

[ "$(hostname)" = "node$n" ] || configure
exec 3<>"/dev/tcp/10.0.2.2/$port" 4>&1
set +e
while IFS= read -r -d '' -u 3 command; do
  (
    set -e
    eval "$command"
  ) </dev/null >/run/output 2>&1 3>&-
  printf '%d %s\0' $? "$(</run/output)" >&3
done
