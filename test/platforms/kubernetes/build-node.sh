#!/usr/bin/env bash
# build-node.sh - make the VM image of a Kubernetes node out of Debian packages; the last line of stdout is its folder:
#   root.img          systemd, containerd, open-iscsi and multipath-tools, with the files of ./node
#   vmlinux, initrd   those of test/vm/build.sh
#   containerd, ctr   the same programs as in root.img, with which cluster.sh unpacks images outside the VM
# Needs root.
set -euo pipefail
cd "$(dirname "$0")"
release=bookworm
export E2E_DEBIAN=12
packages=systemd,systemd-sysv,udev,kmod,mount,iproute2,procps,e2fsprogs
packages+=,containerd,runc,containernetworking-plugins,open-iscsi,multipath-tools
modules="virtio_pci virtio_net virtio_blk virtio_rng scsi_mod sd_mod sg iscsi_tcp autofs4 overlay veth loop
  dm-mod dm-multipath dm-round-robin dm-service-time dm-queue-length scsi_dh_alua ext4 xfs crc32c_generic"
base=$(bash ../../vm/build.sh)
version=$(grep -aom1 'Linux version [0-9][^ ]*' "$base/vmlinux" | awk 'NR == 1 { print $3 }')
key=$({ echo "$release $version"; cat build-node.sh; find node -type f | LC_ALL=C sort | xargs sha256sum; } | sha256sum | cut -c1-12)
cache=${base%/*}
out=$cache/kubernetes-node-$key
if [ ! -e "$out/done" ]; then
  exec 9>"$cache/lock"
  flock -w 1800 9
fi
if [ -e "$out/done" ]; then
  echo "$out"
  exit 0
fi
exec 3>&1 1>&2
umask 022
mirror() { apt-get indextargets --format '$(REPO_URI)' | sort -u | grep "$@" | head -1; }
main=$(mirror -v security) security=$(mirror security)
work=$(mktemp -d "$cache/work.XXXXXX") root=$work/root
trap 'rm -rf --one-file-system "$work"' EXIT
mkdir "$work/out"
cp "$base/vmlinux" "$base/initrd" "$work/out/"

unshare --mount mmdebstrap --quiet --mode=root --variant=essential --include="$packages" --skip=essential/unlink \
  --aptopt='APT::Install-Recommends "false"' --dpkgopt='path-exclude=/usr/share/doc/*' \
  --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
  --setup-hook='mkdir -p "$1/var/cache/apt/archives"' --setup-hook="sync-in $cache/debs /var/cache/apt/archives" \
  --customize-hook="sync-out /var/cache/apt/archives $cache/debs" \
  "$release" "$root" "deb $main $release main" "deb $main $release-updates main" "deb $security $release-security main"

dpkg-deb -x "$cache/kernel/linux-image-$version"_*.deb "$work/kernel"
mv "$work/kernel/lib/modules" "$root/lib/"
chroot "$root" depmod "$version"
chroot "$root" modprobe -S "$version" -a --show-depends $modules |
  awk -v root="$root" '/^insmod/ && !/crc32c-intel/ { print root $2 }' >"$work/keep"
find "$root/lib/modules" -name '*.ko*' | grep -vxFf "$work/keep" | xargs rm
chroot "$root" depmod "$version"

cp -r node/. "$root/"
ln -s lib/systemd/systemd "$root/vm-init"
mkdir "$root/data"
echo node-1 >"$root/etc/hostname"
echo "127.0.0.1 localhost node-1" >"$root/etc/hosts"
: >"$root/etc/resolv.conf"
: >"$root/etc/fstab"
chroot "$root" systemctl --quiet enable node-setup.service node-shell.socket containerd.service kubelet.service \
  iscsid.service multipathd.service
chroot "$root" systemctl --quiet mask serial-getty@.service getty@.service getty-static.service systemd-logind.service \
  dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer ldconfig.service \
  systemd-binfmt.service proc-sys-fs-binfmt_misc.automount
chroot "$root" systemd-machine-id-setup 2>/dev/null

rm -rf "$root"/var/cache/apt/* "$root"/var/lib/apt/lists/*
mkfs.ext4 -q -m0 -J size=16 -E root_owner=0:0 -d "$root" "$work/out/root.img" 4G # sparse
cp "$root/usr/bin/containerd" "$root/usr/bin/ctr" "$work/out/"
rm -rf "$cache"/kubernetes-node-*
touch "$work/out/done"
mv "$work/out" "$out"
chown -R --reference=. "$cache" # so that the owner of the clone can delete it
echo "build-node.sh: kernel $version, $SECONDS s"
echo "$out" >&3
