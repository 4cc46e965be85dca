#!/bin/sh
# Runs after an installation or an upgrade, for all three formats. It never restarts the cluster's daemons.
set -e
root=${DPKG_ROOT-}

getent group ashlar >/dev/null || groupadd --system ashlar
getent passwd ashlar >/dev/null ||
  useradd --system --gid ashlar --home-dir /var/lib/ashlar --no-create-home --shell /usr/sbin/nologin --comment Ashlar ashlar
[ -e "$root/var/lib/ashlar" ] || install -d -o ashlar -g ashlar "$root/var/lib/ashlar"

booted() { [ -d "$root/run/systemd/system" ]; }
! booted || systemctl daemon-reload

# Attached volumes need the service that a removal has disabled. A restart gives it the new binary, and does not affect I/O.
host_action=try-restart
if ls "$root"/var/lib/ashlar-host/*.json >/dev/null 2>&1 && systemctl --quiet enable ashlar-host.service 2>/dev/null; then
  host_action=restart
fi
if booted && [ -d "$root/var/lib/ashlar-host" ]; then
  "$(command -v deb-systemd-invoke || echo systemctl)" $host_action ashlar-host.service ||
    echo "ashlar: ashlar-host.service did not restart. See: journalctl -u ashlar-host" >&2
fi

if [ -e "$root/etc/ashlar/enable-on-install" ] && [ -e "$root/etc/ashlar/machine.yaml" ]; then
  # The service was enabled when the package was removed. deb-systemd-invoke obeys Debian's policy-rc.d.
  if systemctl enable ashlar.service && { ! booted || "$(command -v deb-systemd-invoke || echo systemctl)" start ashlar.service; }; then
    echo "ashlar: the service is enabled again, with the existing configuration and data."
  else
    echo "ashlar: the service did not start. See: journalctl -u ashlar" >&2
  fi
elif booted && systemctl --quiet is-active ashlar.service; then
  # The disk agent is not needed for I/O.
  systemctl restart ashlar-disks.service || echo "ashlar: ashlar-disks.service did not restart. See: journalctl -u ashlar-disks" >&2
  echo "ashlar: the daemons were not restarted. To run this version, install it on all machines, and then run on one of them:"
  echo "  ashlar cluster upgrade start"
elif [ ! -e "$root/etc/ashlar/machine.yaml" ]; then
  echo "ashlar: to create a cluster or join one, run: ashlar setup"
fi
rm -f "$root/etc/ashlar/enable-on-install"
