#!/bin/sh
# Stops and disables the service before a removal, for all three formats. It does nothing before an upgrade.
set -e
root=${DPKG_ROOT-}

# dpkg names the action. rpm passes the number of versions that will remain.
[ "$1" = remove ] || [ "$1" = 0 ] || exit 0

# "ashlar host attach" creates this directory, and enables its service. The volumes stay attached.
if [ -d "$root/var/lib/ashlar-host" ]; then
  [ ! -d "$root/run/systemd/system" ] || "$(command -v deb-systemd-invoke || echo systemctl)" stop ashlar-host.service
  systemctl --quiet disable ashlar-host.service 2>/dev/null || true
fi
if [ -d "$root/run/systemd/system" ]; then
  "$(command -v deb-systemd-invoke || echo systemctl)" stop ashlar.service ashlar-disks.service
fi
if systemctl --quiet is-enabled ashlar.service 2>/dev/null; then
  [ ! -e "$root/etc/ashlar/machine.yaml" ] || touch "$root/etc/ashlar/enable-on-install"
  systemctl disable ashlar.service
fi
if [ -e "$root/etc/ashlar/machine.yaml" ]; then
  echo "ashlar: /etc/ashlar, /var/lib/ashlar and the disks are kept. Installing ashlar again brings this machine back."
fi
