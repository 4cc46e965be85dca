#!/usr/bin/env bash
# build.sh - make the test VM out of Debian packages; the last line of stdout is its folder:
#   root.img   ext4, read-only in use        initrd   busybox and the modules that find the root
#   vmlinux    the kernel as ELF, which QEMU starts without unpacking it inside the guest
# E2E_DEBIAN selects the release of Debian, with its kernel: 12 (the default) or 13.
# Everything is kept in test/cache. Needs root. With --check, it only reports by its status whether the VM is built.
set -euo pipefail
cd "$(dirname "$0")"
debian=${E2E_DEBIAN:-12}
case $debian in
  12) release=bookworm ;;
  13) release=trixie ;;
  *) echo "build.sh: E2E_DEBIAN is $debian: choose 12 or 13" >&2; exit 1 ;;
esac
packages=open-iscsi,multipath-tools,sg3-utils,lsscsi,fio,e2fsprogs,xfsprogs,util-linux,fdisk,jq
packages+=,kmod,mount,udev,iproute2,procps,busybox-static,tgt,lvm2,ddpt,sanlock,sbd
modules="virtio_pci virtio_net virtio_blk virtio_rng qemu_fw_cfg 9p 9pnet_virtio scsi_mod sd_mod sg iscsi_tcp
  dm-mod dm-multipath dm-round-robin dm-service-time dm-queue-length scsi_dh_alua ext4 xfs loop overlay crc32c_generic
  softdog i6300esb"
key=$(cat build.sh init | sha256sum | cut -c1-12)
cache=$(cd .. && pwd)/cache out=$(cd .. && pwd)/cache/debian$debian-$key
if [ "${1-}" = --check ]; then
  exec test -e "$out/done"
fi
if [ ! -e "$out/done" ]; then
  [ "$(id -u)" = 0 ] || { echo "build.sh: building the VM needs root: run make test-deps" >&2; exit 1; }
  mkdir -p "$cache"
  exec 9>"$cache/lock"
  flock -w 600 9
fi
if [ -e "$out/done" ]; then
  echo "$out"
  exit 0
fi
exec 3>&1 1>&2
start=$SECONDS
umask 022 # other users run the VM
for tool in mmdebstrap mkfs.ext4 xz zstd; do
  command -v $tool >/dev/null || { echo "build.sh: $tool is missing: run make test-deps"; exit 1; }
done
mirror() { apt-get indextargets --format '$(REPO_URI)' | sort -u | grep "$@" | head -1; }
[ -n "$(mirror security)" ] || apt-get -qq update
main=$(mirror -v security) security=$(mirror security)
work=$(mktemp -d "$cache/work.XXXXXX") root=$work/root
trap 'rm -rf --one-file-system "$work"' EXIT
mkdir -p "$cache/debs" "$cache/kernel" "$work/out"

# The release's kernel package is unpacked, not installed. This hook of mmdebstrap runs while apt knows that release.
cat >"$work/unpack-kernel" <<'HOOK'
#!/bin/sh -e
export APT_CONFIG="$MMDEBSTRAP_APT_CONFIG"
kernel=$(apt-cache depends linux-image-amd64 | sed -n 's/.*Depends: \(linux-image-.*\)/\1/p' | head -1)
cd "$1/../../kernel"
ls "$kernel"_*.deb >/dev/null 2>&1 || apt-get -qq download "$kernel"
dpkg-deb -x "$kernel"_*.deb "$1/../kernel"
HOOK
chmod +x "$work/unpack-kernel"

# What it mounts in the new root is gone with it, so that no clean-up can reach this machine's /proc or /dev.
unshare --mount mmdebstrap --quiet --mode=root --variant=essential --include="$packages" --skip=essential/unlink \
  --aptopt='APT::Install-Recommends "false"' --dpkgopt='path-exclude=/usr/share/doc/*' \
  --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
  --setup-hook='mkdir -p "$1/var/cache/apt/archives"' --setup-hook="sync-in $cache/debs /var/cache/apt/archives" \
  --customize-hook="sync-out /var/cache/apt/archives $cache/debs" --customize-hook="$work/unpack-kernel" \
  "$release" "$root" "deb $main $release main" "deb $main $release-updates main" "deb $security $release-security main"

# Only the modules that are needed, with what they depend on. crc32c-intel is slower than the generic code
# under TCG.
mv "$(find "$work/kernel" -type d -path '*/lib/modules')" "$root/lib/"
version=$(basename "$root"/lib/modules/*)
chroot "$root" depmod "$version"
files() {
  chroot "$root" modprobe -S "$version" -a --show-depends "$@" 2>/dev/null |
    awk '/^insmod/ && !/crc32c-intel/ && !seen[$2]++ { print $2 }'
}
keep=$(files $modules) boot=$(files virtio_pci virtio_blk ext4 crc32c_generic)
mkdir -p "$work/initrd"/{bin,dev,mnt,modules}
n=10
for m in $boot; do
  cp "$root/$m" "$work/initrd/modules/$n-$(basename "$m")"
  n=$((n + 1))
done
find "$work/initrd/modules" -name '*.xz' -exec xz -d {} +
(cd "$root" && tar cf "$work/keep.tar" $(printf '.%s ' $keep) ./lib/modules/"$version"/modules.{order,builtin,builtin.modinfo})
rm -rf "$root/lib/modules"
tar xf "$work/keep.tar" -C "$root"
find "$root/lib/modules" -name '*.xz' -exec xz -d {} +
chroot "$root" depmod "$version"

install -m755 init "$root/vm-init"
rm -rf "$root"/var/cache/apt/* "$root"/var/lib/apt/lists/* "$root"/boot/* "$root"/var/log/*
size=$(($(du -sm --apparent-size "$root" | cut -f1) * 11 / 10 + 96))
mkfs.ext4 -q -O ^has_journal -m0 -E root_owner=0:0 -d "$root" "$work/out/root.img" "${size}M"

cp "$root/bin/busybox" "$work/initrd/bin/"
cat >"$work/initrd/init" <<'INIT'
#!/bin/busybox sh
/bin/busybox mount -t devtmpfs dev /dev
for m in /modules/*; do /bin/busybox insmod $m; done
/bin/busybox mount -t ext4 -o noatime /dev/vda /mnt
exec /bin/busybox switch_root /mnt /vm-init
INIT
chmod +x "$work/initrd/init"
(cd "$work/initrd" && find . | "$root/bin/busybox" cpio -o -H newc 2>/dev/null) >"$work/out/initrd"

# The ELF kernel lies in the bzImage, compressed: its place is in the header (Documentation/x86/boot.rst).
z=$work/kernel/boot/vmlinuz-$version
number() { od -An -t"u$2" -j"$1" -N"$2" "$z" | tr -d ' '; }
offset=$((($(number 0x1f1 1) + 1) * 512 + $(number 0x248 4)))
tail -c +$((offset + 1)) "$z" | head -c $(($(number 0x24c 4) - 4)) >"$work/payload" || true
case $(od -An -tx1 -N4 "$work/payload" | tr -d ' ') in
  fd377a58) xz -dc "$work/payload" >"$work/out/vmlinux" ;;
  28b52ffd) zstd -qdc "$work/payload" >"$work/out/vmlinux" ;;
  *) echo "build.sh: unknown compression of $z"; exit 1 ;;
esac
rm -rf "$cache/debian$debian"-*
touch "$work/out/done"
mv "$work/out" "$out"
chown -R --reference=. "$cache" # so that the owner of the clone can delete it
echo "build.sh: kernel $version, $((SECONDS - start)) s"
echo "$out" >&3
