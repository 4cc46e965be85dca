#!/usr/bin/env bash
# test-package-proxmox.sh DIR - install and remove the package ashlar-proxmox from DIR with dpkg, in an empty directory. Empty
# packages stand in for its dependencies, and for pve-manager, which reloads its daemons on a trigger.
set -eEuo pipefail
trap 'echo "test-package-proxmox.sh: FAIL in line $LINENO: $BASH_COMMAND" >&2' ERR
plugin=$(echo "$1"/ashlar-proxmox_*_all.deb)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
mkdir -p "$root"/var/lib/dpkg/{info,updates}
touch "$root"/var/lib/dpkg/status "$root/reloads"
dpkg() { command dpkg --root="$root" --log=/dev/null --force-script-chrootless --force-not-root "$@" >"$work/out" 2>&1; }

stand_in() { # NAME VERSION
  mkdir -p "$work/$1/DEBIAN"
  printf 'Package: %s\nVersion: %s\nArchitecture: %s\nMulti-Arch: allowed\nMaintainer: test\nDescription: test\n' \
    "$1" "$2" "$(command dpkg --print-architecture)" >"$work/$1/DEBIAN/control"
  dpkg-deb --root-owner-group --build "$work/$1" "$work/$1.deb" >/dev/null
  dpkg --install "$work/$1.deb"
}
mkdir -p "$work/pve-manager/DEBIAN"
echo 'interest-noawait pve-api-updates' >"$work/pve-manager/DEBIAN/triggers"
install /dev/stdin "$work/pve-manager/DEBIAN/postinst" <<'END'
#!/bin/sh
[ "$1" != triggered ] || echo "$2" >>"$DPKG_ROOT/reloads"
END
for name in pve-manager perl open-iscsi multipath-tools ashlar; do stand_in $name 0.0.1; done
stand_in libpve-storage-perl 8.3.5

if dpkg --install "$plugin"; then false; fi
grep -q 'depends on ashlar (= ' "$work/out"
dpkg --purge ashlar-proxmox
stand_in ashlar "$(dpkg-deb --field "$1"/ashlar_*_amd64.deb Version)"

reloads() { # COMMAND…
  : >"$root/reloads"
  "$@"
  grep -qx pve-api-updates "$root/reloads"
}
module=$root/usr/share/perl5/PVE/Storage/Custom/AshlarPlugin.pm
reloads dpkg --install "$plugin"
cmp "$module" "$(dirname "$0")/../../packaging/proxmox/AshlarPlugin.pm"
test -s "$root/usr/lib/udev/rules.d/12-ashlar.rules"
reloads dpkg --install "$plugin"
reloads dpkg --remove ashlar-proxmox
test ! -e "$module"
