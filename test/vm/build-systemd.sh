#!/usr/bin/env bash
# build-systemd.sh - make the test VM with Debian 12 and systemd; the last line of stdout is its folder. It has the kernel
# and the initrd of build.sh, and a root.img of its own, with apt. Needs root. With --check, it only reports by its status
# whether the VM is built. IMAGE_NAME, IMAGE_PACKAGES and IMAGE_MODULES make a separate image with additional software.
set -euo pipefail
cd "$(dirname "$0")"
release=bookworm
export E2E_DEBIAN=12
name=${IMAGE_NAME:-systemd}
packages=systemd,systemd-sysv,dbus,udev,kmod,iproute2,procps,jq,bash-completion
packages+=,open-iscsi,multipath-tools,e2fsprogs,xfsprogs,cryptsetup-bin,smartmontools,mdadm${IMAGE_PACKAGES:+,$IMAGE_PACKAGES}
modules="virtio_pci virtio_net virtio_blk virtio_rng qemu_fw_cfg 9p 9pnet_virtio scsi_mod sd_mod sg iscsi_tcp autofs4
  dm-mod dm-multipath dm-round-robin dm-service-time scsi_dh_alua ext4 xfs crc32c_generic dm-crypt xts ecb aesni-intel algif_skcipher loop
  virtio_scsi nvme ahci md-mod raid1 ${IMAGE_MODULES-}"
[ "${1-}" != --check ] || bash build.sh --check
base=$(bash build.sh)
key=$({ echo "$release ${base##*/} $packages" "$modules"; cat build-systemd.sh; } | sha256sum | cut -c1-12)
cache=${base%/*}
out=$cache/$name-$key
if [ "${1-}" = --check ]; then
  exec test -e "$out/done"
fi
if [ ! -e "$out/done" ]; then
  [ "$(id -u)" = 0 ] || { echo "build-systemd.sh: building the VM needs root: run make test-deps FOR=packages" >&2; exit 1; }
  exec 9>"$cache/lock"
  flock -w 600 9
fi
if [ -e "$out/done" ]; then
  echo "$out"
  exit 0
fi
exec 3>&1 1>&2
umask 022 # other users run the VM
mirror() { apt-get indextargets --format '$(REPO_URI)' | sort -u | grep "$@" | head -1; }
main=$(mirror -v security) security=$(mirror security)
work=$(mktemp -d "$cache/work.XXXXXX") root=$work/root
trap 'rm -rf --one-file-system "$work"' EXIT
mkdir "$work/out"

unshare --mount mmdebstrap --quiet --mode=root --variant=apt --include="$packages" --skip=essential/unlink \
  --aptopt='APT::Install-Recommends "false"' --dpkgopt='path-exclude=/usr/share/locale/*' \
  --setup-hook='mkdir -p "$1/var/cache/apt/archives"' --setup-hook="sync-in $cache/debs /var/cache/apt/archives" \
  --customize-hook="sync-out /var/cache/apt/archives $cache/debs" \
  "$release" "$root" "deb $main $release main" "deb $main $release-updates main" "deb $security $release-security main"

version=$(grep -aom1 'Linux version [0-9][^ ]*' "$base/vmlinux" | awk 'NR == 1 { print $3 }')
dpkg-deb -x "$cache/kernel/linux-image-$version"_*.deb "$work/kernel"
cp -a "$work/kernel/lib/modules" "$root/lib/"
chroot "$root" depmod "$version"
chroot "$root" modprobe -S "$version" -a --show-depends $modules |
  awk -v root="$root" '/^insmod/ && !/crc32c-intel/ { print root $2 }' >"$work/keep"
find "$root/lib/modules" -name '*.ko*' | grep -vxFf "$work/keep" | xargs rm
chroot "$root" depmod "$version"

ln -s lib/systemd/systemd "$root/vm-init"
echo ashlar-vm >"$root/etc/hostname"
echo "127.0.0.1 localhost" >"$root/etc/hosts"
echo "InitiatorName=iqn.2026-11.dev.ashlar.test:vm" >"$root/etc/iscsi/initiatorname.iscsi"
printf '%s\n' qemu_fw_cfg 9p 9pnet_virtio >"$root/etc/modules-load.d/vm.conf"
printf '[Match]\nName=eth0\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n' \
  >"$root/etc/systemd/network/eth0.network"
: >"$root/etc/apt/sources.list"
: >"$root/etc/resolv.conf"
: >"$root/etc/fstab"

# The script starts when the boot is complete. Afterwards systemd shuts the machine down, as for any reboot.
cat >"$root/etc/systemd/system/vm-script.service" <<'UNIT'
[Unit]
After=multi-user.target
SuccessAction=reboot
FailureAction=reboot
[Service]
Type=exec
User=root
ExecStart=/usr/local/sbin/vm-script
StandardOutput=file:/dev/ttyS0
[Install]
WantedBy=multi-user.target
UNIT
cat >"$root/usr/local/sbin/vm-script" <<'SCRIPT'
#!/bin/bash
export TERM=dumb LC_ALL=C.UTF-8
input=/sys/firmware/qemu_fw_cfg/by_name/opt/ashlar
stty -F /dev/ttyS0 -onlcr
cat $input/script/raw >/run/script
eval "set -- $(cat $input/args/raw)"
read -r up _ </proc/uptime
echo "vm: up after $up s"
cd /root && bash /run/script "$@"
echo $? >/dev/ttyS1
SCRIPT
chmod +x "$root/usr/local/sbin/vm-script"
chroot "$root" systemctl --quiet enable vm-script.service systemd-networkd.service
chroot "$root" systemctl --quiet mask serial-getty@.service getty@.service getty-static.service systemd-logind.service \
  apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer ldconfig.service \
  systemd-binfmt.service proc-sys-fs-binfmt_misc.automount smartmontools.service
chroot "$root" systemd-machine-id-setup 2>/dev/null

rm -rf "$root"/var/cache/apt/* "$root"/var/lib/apt/lists/*
mkfs.ext4 -q -m0 -J size=16 -E root_owner=0:0 -d "$root" "$work/out/root.img" 8G # sparse
cp "$base/vmlinux" "$base/initrd" "$work/out/"
rm -rf "${cache:?}/$name"-*
touch "$work/out/done"
mv "$work/out" "$out"
chown -R --reference=. "$cache" # so that the owner of the clone can delete it
echo "build-systemd.sh: kernel $version, $SECONDS s"
echo "$out" >&3
