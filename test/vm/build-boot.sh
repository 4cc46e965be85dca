#!/usr/bin/env bash
# build-boot.sh - make disk.img, a Debian 12 that boots from iSCSI as docs/tasks/boot-from-a-volume.md describes: GRUB for BIOS and UEFI, and Debian's
# initramfs with open-iscsi and multipath-tools. The last line of stdout is its folder. Needs root. With --check, it only reports by
# its status whether the image is built.
set -euo pipefail
cd "$(dirname "$0")"
release=bookworm
packages=linux-image-amd64,initramfs-tools,zstd,open-iscsi,multipath-tools-boot,grub-pc-bin,grub-efi-amd64-bin,fio,iproute2,procps,e2fsprogs
key=$(sha256sum <build-boot.sh | cut -c1-12)
cache=$(cd .. && pwd)/cache
out=$cache/boot-$key
if [ "${1-}" = --check ]; then
  exec test -e "$out/done"
fi
if [ ! -e "$out/done" ]; then
  [ "$(id -u)" = 0 ] || { echo "build-boot.sh: building the image needs root: run make test-deps FOR=hosts" >&2; exit 1; }
  mkdir -p "$cache/debs"
  exec 9>"$cache/lock"
  flock -w 900 9
fi
if [ -e "$out/done" ]; then
  echo "$out"
  exit 0
fi
exec 3>&1 1>&2
umask 022 # other users read the image
mirror() { apt-get indextargets --format '$(REPO_URI)' | sort -u | grep "$@" | head -1; }
main=$(mirror -v security) security=$(mirror security)
work=$(mktemp -d "$cache/work.XXXXXX") root=$work/root
trap 'rm -rf --one-file-system "$work"' EXIT
mkdir "$work/out"

# The initramfs is made once, below. Only the modules that the VM needs are unpacked.
kept=(--dpkgopt='path-exclude=/lib/modules/*/kernel/*.ko')
for modules in 'drivers/md/*' 'drivers/scsi/*' 'drivers/virtio/*' 'drivers/firmware/*' 'drivers/net/virtio_net*' 'drivers/net/net_failover*' \
  'drivers/char/hw_random/*' 'net/core/*' 'fs/ext4/*' 'fs/jbd2/*' 'fs/mbcache*' 'lib/*' 'crypto/*' 'block/*'; do
  kept+=(--dpkgopt="path-include=/lib/modules/*/kernel/$modules")
done
INITRD=No unshare --mount mmdebstrap --quiet --mode=root --variant=essential --include="$packages" --skip=essential/unlink "${kept[@]}" \
  --aptopt='APT::Install-Recommends "false"' --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
  --setup-hook='mkdir -p "$1/var/cache/apt/archives"' --setup-hook="sync-in $cache/debs /var/cache/apt/archives" \
  --customize-hook="sync-out /var/cache/apt/archives $cache/debs" \
  "$release" "$root" "deb $main $release main" "deb $main $release-updates main" "deb $security $release-security main"
version=$(basename "$root"/lib/modules/*)

echo "InitiatorName=iqn.2026-11.dev.ashlar.test:vm" >"$root/etc/iscsi/initiatorname.iscsi"
echo ISCSI_AUTO=true >"$root/etc/iscsi/iscsi.initramfs"
printf 'defaults {\n\tfind_multipaths no\n}\n' >"$root/etc/multipath.conf"
printf 'MODULES=list\nRESUME=none\n' >"$root/etc/initramfs-tools/conf.d/vm"
printf '%s\n' virtio_pci virtio_net virtio_rng scsi_dh_alua sd_mod ext4 >>"$root/etc/initramfs-tools/modules"
unshare --mount sh -c 'mount -t proc proc "$1/proc" && chroot "$1" mkinitramfs -o /initrd "$2"' - "$root" "$version"

# PID 1 runs the script that QEMU offers. As in the other images, the guest's 127.0.0.0/8 is the host's loopback.
cat >"$root/vm-init" <<'INIT'
#!/bin/bash
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root TERM=dumb LC_ALL=C.UTF-8
stty -onlcr </dev/console
modprobe qemu_fw_cfg
sysctl -qw net.ipv4.conf.all.route_localnet=1
ip addr flush dev lo
ip route add 127.0.0.0/8 via 10.0.2.2 src 10.0.2.15
mkdir -p /run/lock
/lib/systemd/systemd-udevd --daemon
iscsid
multipathd
bash /sys/firmware/qemu_fw_cfg/by_name/opt/ashlar/script/raw
echo "vm: status $?"
sync
echo o >/proc/sysrq-trigger
sleep 10
INIT
chmod +x "$root/vm-init"

# Partition 1 is the EFI system partition, with all that GRUB reads and writes. Partition 2 is the root. Its multipath device
# is named after the volume's WWID, which GRUB takes from the machine's serial number.
esp=$work/esp
mkdir -p "$esp/EFI/BOOT" "$esp/grub"
mv "$root/initrd" "$esp/initrd"
mv "$root/boot/vmlinuz-$version" "$esp/vmlinuz"
cat >"$esp/grub/grub.cfg" <<GRUB
serial
terminal_output serial
set written=by-grub
save_env written
smbios --type 1 --get-string 7 --set wwid
linux /vmlinuz root=/dev/mapper/\$wwid-part2 rw init=/vm-init console=ttyS0 loglevel=4 panic=-1 net.ifnames=0 nokaslr mitigations=off \\
  nowatchdog no_timer_check norandmaps random.trust_cpu=on tsc=reliable
initrd /initrd
echo "grub: starting Linux"
boot
GRUB
grub="part_msdos fat normal serial terminal echo loadenv smbios linux boot"
chroot "$root" grub-editenv /grubenv create
chroot "$root" grub-mkimage -O i386-pc -p '(,msdos1)/grub' -o /core.img biosdisk $grub
chroot "$root" grub-mkimage -O x86_64-efi -p /grub -o /BOOTX64.EFI $grub
mv "$root/grubenv" "$esp/grub/"
mv "$root/BOOTX64.EFI" "$esp/EFI/BOOT/"
disk=$work/out/disk.img
truncate -s 512M "$disk"
printf 'start=1MiB, size=63MiB, type=ef, bootable\nstart=64MiB\n' | sfdisk -q "$disk"
dd if="$root/usr/lib/grub/i386-pc/boot.img" of="$disk" bs=440 count=1 conv=notrunc status=none
dd if="$root/core.img" of="$disk" bs=512 seek=1 conv=notrunc status=none
mformat -i "$disk@@1M" -T $((63 * 2048)) -h 64 -s 32 ::
mcopy -s -i "$disk@@1M" "$esp"/* ::
rm -rf "$root"/var/cache/apt/* "$root"/var/lib/apt/lists/* "$root"/boot/* "$root/usr/lib/grub"
mkfs.ext4 -q -m0 -E "root_owner=0:0,offset=$((64 << 20)),nodiscard" -d "$root" "$disk" 448M

rm -rf "$cache"/boot-*
touch "$work/out/done"
mv "$work/out" "$out"
chown -R --reference=. "$cache" # so that the owner of the clone can delete it
echo "build-boot.sh: kernel $version, $SECONDS s"
echo "$out" >&3
