#!/usr/bin/env bash
# build.sh [OPTION…] [BINARY] - build the image of the CSI driver. "make image" runs it.
#
#   --name NAME:TAG  by default localhost/ashlar, with the version as the tag
#   --arch ARCH      amd64 or arm64; by default that of this machine
#   --output FILE    by default bin/dist/ashlar-image_ARCH.tar
#   --native FILE    the same build for this machine, which reports the version; by default BINARY, or it is compiled
#   BINARY           an ashlar binary for ARCH; by default it is compiled
set -euo pipefail
shopt -s inherit_errexit
umask 022
top=$(realpath "$(dirname "$0")/../..")
export GO=${GO:-go} CGO_ENABLED=0
host=$($GO env GOHOSTARCH)
name='' arch=$host output='' native=''
while [ $# -gt 1 ]; do
  case $1 in
    --name) name=$2 ;;
    --arch) arch=$2 ;;
    --output) output=$2 ;;
    --native) native=$2 ;;
    *) echo "build.sh: unknown option $1; the options are listed at the top of $0" >&2 && exit 1 ;;
  esac
  shift 2
done
[[ $arch =~ ^(amd64|arm64)$ ]] || { echo "make image: ARCH=$arch: choose amd64 or arm64" >&2 && exit 1; }

# The node's own iscsiadm and multipath are used, so the image has neither. Talos has no dmsetup beside them.
packages=dmsetup,mount,util-linux,e2fsprogs,xfsprogs,dash,coreutils,grep
programs=(
  /bin/{mount,umount,findmnt,lsblk} /sbin/{blkid,blockdev,dmsetup,fsck,fstrim} /usr/bin/nsenter /usr/sbin/chroot
  /etc/mke2fs.conf /sbin/{mkfs.ext3,mkfs.ext4,e2fsck,fsck.ext3,fsck.ext4,resize2fs,dumpe2fs}
  /sbin/{mkfs.xfs,fsck.xfs,xfs_repair} /usr/sbin/{xfs_growfs,xfs_io}
  # For "helm test" and "kubectl exec".
  /bin/{sh,cat,dd,df,grep,ls,mkdir,rm,sleep,sync} /usr/bin/{head,sha256sum,stat}
)

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
compile() { (cd "$top" && GOOS=linux GOARCH=$1 $GO build -trimpath -ldflags "-s -w ${LDFLAGS-}" -o "$work/$1" ./cmd/ashlar); }
binary=${1:-$work/$arch}
[ $# = 1 ] || compile "$arch"
if [ -z "$native" ] && [ "$arch" != "$host" ]; then
  compile "$host"
  native=$work/$host
fi
field() { "$(realpath "${native:-$binary}")" version -o json | sed -n "s/^ *\"$1\": \"\(.*\)\",\$/\1/p"; }
version=$(field version) time=$(field commit_time)
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(date -d "${time:-now}" +%s)}
bash "$top/packaging/third-party.sh" | gzip -9n >"$work/licenses.gz"

options=()
for program in "${programs[@]}"; do options+=(--keep "$program"); done
# A tag cannot contain "+".
bash "$top/packaging/image/oci.sh" --name "${name:-localhost/ashlar:${version//+/_}}" --arch "$arch" \
  --output "${output:-$top/bin/dist/ashlar-image_$arch.tar}" --packages $packages "${options[@]}" \
  --file "$binary:/usr/bin/ashlar" --entrypoint /usr/bin/ashlar \
  --file "$top/LICENSE:/usr/share/doc/ashlar/LICENSE" --file "$work/licenses.gz:/usr/share/doc/ashlar/third-party-licenses.gz" \
  --label org.opencontainers.image.title=ashlar --label "org.opencontainers.image.version=$version"
