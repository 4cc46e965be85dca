#!/usr/bin/env bash
# test-deps.sh [--check] [SUITE] - install the Debian packages that the tests need, and build the test VM. It changes
# nothing if both are there. It needs root or sudo, and says what it will do first. With --check it installs nothing, and
# fails if something is missing.
#
# SUITE adds what that suite of "make test-long" needs. "make release" needs the same as the suite packages. The other names
# below are those of earlier releases.
set -euo pipefail
cd "$(dirname "$0")/.."
PATH=$PATH:/usr/sbin:/sbin

check=
if [ "${1-}" = --check ]; then
  check=yes
  shift
fi
suite=${1-}

# package → a command, or a pattern for a file, that it installs
declare -A packages=(
  # the race detector, generated code and the repository's checks
  [gcc]=gcc [libc6-dev]=/usr/include/stdlib.h [git]=git [protobuf-compiler]=protoc [prometheus]=promtool
  # the manual's playbook
  [ansible-core]=ansible-playbook
  # initiators and other peers
  [libiscsi-bin]=iscsi-ls [libiscsi-dev]=/usr/include/iscsi/iscsi.h [tgt]=tgtd [sg3-utils]=sg_inq [open-isns-server]=isnsd
  [qemu-utils]=qemu-img [qemu-block-extra]='/usr/lib/*/qemu/block-iscsi.so'
  # the VM
  [qemu-system-x86]=qemu-system-x86_64 [seabios]=/usr/share/seabios/bios-256k.bin
  [ipxe-qemu]=/usr/lib/ipxe/qemu/efi-virtio.rom [mmdebstrap]=mmdebstrap [e2fsprogs]=mkfs.ext4
  # disk images to import
  [xz-utils]=xz [zstd]=zstd [bzip2]=bzip2 [lz4]=lz4 [zip]=zip [unzip]=unzip
  # "ashlar setup --format --encrypt"
  [xfsprogs]=mkfs.xfs [cryptsetup-bin]=cryptsetup
  # process and network faults
  [procps]=ps [iproute2]=ip [nftables]=nft
  # the plugins for Proxmox VE and OpenStack
  [perl]='/usr/share/perl/5.*/JSON/PP.pm' [python3]=/usr/bin/python3
  # the systemd unit, and the order of package versions
  [systemd]=systemd-analyze [rpm]=rpm
  # the console; npm downloads axe-core
  [chromium]=chromium [npm]=npm
)

python_modules() {
  for module; do packages[python3-${module/_/-}]=/usr/lib/python3/dist-packages/$module/__init__.py; done
}

builders=(build.sh)
releases=("${E2E_DEBIAN:-12}")
case $suite in
  '' | browser) ;;
  hosts)
    [ -n "${E2E_DEBIAN-}" ] || releases+=(13)
    packages+=([ovmf]=/usr/share/OVMF/OVMF_CODE_4M.fd [mtools]=mformat [fdisk]=sfdisk) # booting from a volume
    builders+=(build-boot.sh)
    packages+=([busybox]=busybox) # the shell of ESXi
    ;;
  faults | drill)
    packages+=([postgresql]='/usr/lib/postgresql/*/bin/postgres')
    ;;
  machines | libvirt)
    packages+=(
      [libvirt-daemon]=libvirtd [libvirt-clients]=virsh [qemu-guest-agent]=qemu-ga [jq]=jq
      [libvirt-daemon-driver-qemu]='/usr/lib/*/libvirt/connection-driver/libvirt_driver_qemu.so'
      [libvirt-daemon-driver-storage-iscsi-direct]='/usr/lib/*/libvirt/storage-backend/libvirt_storage_backend_iscsi-direct.so'
    )
    ;;
  platforms | kubernetes | openstack | ocfs2)
    packages+=([jq]=jq [openssl]=openssl [binutils]=readelf)
    python_modules cinder os_brick pip setuptools wheel
    builders+=(build-ocfs2.sh)
    ;;
  packages | package | release)
    packages+=([gnupg]=gpg-agent [apt-utils]=apt-ftparchive [createrepo-c]=createrepo_c [jq]=jq [binutils]=readelf)
    python_modules pip setuptools wheel
    packages+=([lintian]=lintian [dnf]=dnf [skopeo]=skopeo [qemu-user]=qemu-aarch64) # only for the tests
    builders+=(build-systemd.sh)
    ;;
  *)
    echo "test-deps: there is no suite $suite: use faults, hosts, machines, browser, platforms or packages" >&2
    exit 2
    ;;
esac

# package → a service that it starts. The tests start their own, and tgt would occupy the port of "ashlar dev".
declare -A services=([tgt]=tgt [prometheus]=prometheus [open-isns-server]=isnsd [postgresql]=postgresql)

installed() {
  case $1 in
    /*) compgen -G "$1" ;;
    *) command -v "$1" ;;
  esac >/dev/null
}

# as_root COMMAND… runs a command as root.
as_root() {
  if [ "$(id -u)" = 0 ]; then
    "$@"
  elif command -v sudo >/dev/null; then
    sudo "$@"
  else
    echo "test-deps: this needs root, and sudo is not installed. Run 'make test-deps' as root once." >&2
    exit 1
  fi
}

# stop_if_checking ends a run with --check, after the caller has said what is missing.
stop_if_checking() {
  if [ -n "$check" ]; then
    echo "test-deps: run 'make test-deps${suite:+ FOR=$suite}' first. It needs root or sudo." >&2
    exit 1
  fi
}

missing=()
for p in $(printf '%s\n' "${!packages[@]}" | sort); do
  installed "${packages[$p]}" || missing+=("$p")
done
if [ ${#missing[@]} -gt 0 ]; then
  echo "test-deps: the tests need these Debian packages: ${missing[*]}"
  stop_if_checking
  if ! command -v apt-get >/dev/null; then
    echo "test-deps: apt-get is missing. Install their equivalents, or use Debian 12 or later. 'make test' needs none of them." >&2
    exit 1
  fi
  echo "test-deps: installing them with apt-get, as root"
  as_root timeout --foreground 600 apt-get -qq update
  as_root env DEBIAN_FRONTEND=noninteractive timeout --foreground 1800 \
    apt-get -qq install -y --no-install-recommends "${missing[@]}" >/dev/null
  for p in "${missing[@]}"; do
    if [ -n "${services[$p]-}" ] && [ -d /run/systemd/system ]; then
      echo "test-deps: disabling the service ${services[$p]}, which was just installed"
      as_root systemctl --quiet disable --now "${services[$p]}"
    fi
  done
fi

# Debian has no PowerShell.
if [ "$suite" = hosts ] && ! installed pwsh && [ ! -x bin/tools/pwsh ]; then
  echo "test-deps: the test of the script for Windows needs PowerShell (pwsh)"
  stop_if_checking
  if ! installed micromamba; then
    echo "test-deps: install PowerShell 7 so that pwsh is in PATH, or install micromamba, and run this again." >&2
    exit 1
  fi
  echo "test-deps: installing it in bin/tools with micromamba"
  timeout --foreground 1800 micromamba create --quiet --yes --prefix "$PWD/bin/tools/powershell" \
    --override-channels --channel conda-forge powershell >/dev/null
  ln -sf powershell/powershell/pwsh bin/tools/ # its bin/pwsh does not work through a link
fi

for release in "${releases[@]}"; do
  for builder in "${builders[@]}"; do
    build=(env "E2E_DEBIAN=$release" timeout --foreground 1800 bash "test/vm/$builder")
    if ! "${build[@]}" --check; then
      echo "test-deps: the test VM of $builder with Debian $release is missing in test/cache"
      stop_if_checking
      echo "test-deps: building it, as root"
      as_root "${build[@]}" >/dev/null
    fi
  done
done
