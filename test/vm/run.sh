#!/usr/bin/env bash
# run.sh [options] SCRIPT [ARGS…] - boot the VM, run SCRIPT in it as root, exit with its status.
#   --timeout S      default 300; then the VM is killed and the status is 124
#   --accel tcg|kvm  default tcg
#   --mem MB         default 768
#   --disk FILE      keep the changes to the image in FILE; the next run with it is a reboot
#   --verbose        kernel messages on the console
#   --systemd        boot the image of build-systemd.sh, which has a loopback interface of its own
#   --ocfs2          like --systemd, but with the image of build-ocfs2.sh and this machine's clock
#   --link OWN PEER  add eth1, connected to the VM that was given these two socket paths in the opposite order
#   --paused         wait for the command "cont" at the monitor before booting
#   --aes            with --systemd, emulate a CPU with the AES instructions, which make dm-crypt faster
#   --drive FILE     add a raw disk, /dev/disk/by-id/virtio-NAME, where NAME is the file's name; can be repeated
#   --slot KIND FILE add a raw disk of the kind scsi, sata or nvme in the next slot, with the file's name as its serial number
#                    and QEMU's id; can be repeated. Only the image of --systemd has the drivers
#   --monitor SOCKET serve QMP, for example to plug a scsi-hd into the bus scsi.0, which exists with --slot scsi
#   --forward HOST GUEST  forward the TCP port HOST of 127.0.0.1 to the guest's port GUEST
#   --initiator NAME the guest's initiator name, without --systemd; default iqn.2026-11.dev.ashlar.test:vm
#   --watchdog       add a watchdog card, for the module i6300esb. When it expires, the VM ends without a status
#   --share DIR      offer DIR read-only, for "modprobe -a 9p 9pnet_virtio; mount -t 9p share /mnt"
# E2E_DEBIAN=13 boots Debian 13 instead of 12, except with --systemd and --ocfs2.
# Without systemd, the guest has the other storage of neighbour.sh, and the run fails if SCRIPT changes it.
# The status is 125 when the VM ended without reporting one. Without --disk, changes to the image are dropped.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
accel=tcg mem=768 limit=300 log=4 disk= build=build.sh devices=() link=() options= cpu=Nehalem forward= scsi=0 sata=0
while [[ ${1-} == --* ]]; do
  case $1 in
    --accel) accel=$2; shift ;;
    --mem) mem=$2; shift ;;
    --timeout) limit=$2; shift ;;
    --disk) disk=$2; shift ;;
    --verbose) log=7 ;;
    --systemd)
      build=build-systemd.sh options=systemd.show_status=error
      ;;
    --ocfs2)
      build=build-ocfs2.sh options="systemd.show_status=error systemd.default_timeout_start_sec=900 no_timer_check"
      ;;
    --link)
      link=(-netdev "dgram,id=n1,local.type=unix,local.path=${2//,/,,},remote.type=unix,remote.path=${3//,/,,}")
      link+=(-device virtio-net-pci,id=eth1,netdev=n1,romfile=)
      shift 2
      ;;
    --drive)
      id=d${#devices[@]}
      devices+=(-drive "file=${2//,/,,},format=raw,if=none,id=$id" -device "virtio-blk-pci,drive=$id,serial=${2##*/}")
      shift
      ;;
    --slot)
      id=${3##*/}
      case $2 in
        scsi)
          [ $scsi != 0 ] || devices+=(-device virtio-scsi-pci,id=scsi)
          kind=scsi-hd,bus=scsi.0,scsi-id=$((scsi++))
          ;;
        sata) kind=ide-hd,bus=ide.$((sata++)) ;;
        nvme) kind=nvme ;;
        *) echo "run.sh: --slot $2: choose scsi, sata or nvme" >&2; exit 125 ;;
      esac
      devices+=(-drive "file=${3//,/,,},format=raw,if=none,id=file-$id" -device "$kind,id=$id,drive=file-$id,serial=$id")
      shift 2
      ;;
    --initiator) options+=" VM_INITIATOR=$2"; shift ;;
    --paused) devices+=(-S) ;;
    --aes) cpu=Westmere ;;
    --watchdog) devices+=(-device i6300esb) ;;
    --monitor) devices+=(-qmp "unix:${2//,/,,},server=on,wait=off"); shift ;;
    --forward) forward+=,hostfwd=tcp:127.0.0.1:$2-10.0.2.15:$3; shift 2 ;;
    --share) devices+=(-virtfs "local,path=${2//,/,,},mount_tag=share,security_model=none,readonly=on"); shift ;;
    *) sed -n '2,/^# The status/s/^# \?//p' "$0"; exit 125 ;;
  esac
  shift
done
script=${1-}
[ -r "$script" ] || { echo "run.sh: no script ${script:-given}" >&2; exit 125; }
shift
image=$("$here/$build") || exit 125
root=file=$image/root.img,format=raw,snapshot=on
if [ -n "$disk" ]; then
  [ -e "$disk" ] || qemu-img create -q -f qcow2 -F raw -b "$image/root.img" "$disk" || exit 125
  root=file=${disk//,/,,},format=qcow2
fi
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
printf '%q ' "$@" >"$tmp/args"
# The neighbour is not part of the image, so that a change to it needs no new build.
if [ $build = build.sh ]; then
  devices+=(-fw_cfg "name=opt/ashlar/neighbour,file=$here/neighbour.sh" -fw_cfg "name=opt/ashlar/test,file=$script")
  script=$tmp/script
  cat >"$script" <<'START'
input=/sys/firmware/qemu_fw_cfg/by_name/opt/ashlar
install $input/neighbour/raw /run/neighbour && install $input/test/raw /run/test && exec /run/neighbour run "$@"
START
fi
# The guest has one CPU. With two emulated in parallel, QEMU 7.2 can hang for good when the kernel patches its own code, as it does
# while it boots and loads modules.
case $accel in
  tcg) machine=(-accel tcg -cpu Nehalem) ;;
  kvm) machine=(-accel kvm -cpu host) ;;
esac
# That guest runs a whole cluster, whose leases would expire on a busy host. So its clock counts instructions, 2 ns each.
if [ $build = build-systemd.sh ] && [ "$accel" = tcg ]; then
  machine=(-accel tcg -icount shift=1 -cpu "$cpu")
fi
kernel="console=ttyS0 loglevel=$log panic=-1 net.ifnames=0 nokaslr mitigations=off nowatchdog random.trust_cpu=on tsc=reliable"
kernel+=" no_timer_check" # on a busy host that check fails, and the kernel panics
kernel+=" norandmaps"     # at random addresses, QEMU translates a program and its libraries again whenever it starts
# The guest's clock is this machine's TSC. On a busy machine the guest would measure its rate wrongly.
if [ $build != build-systemd.sh ] && [ "$(uname -m)" = x86_64 ] && ! [ -e /sys/devices/system/cpu/cpu0/cpufreq ]; then
  kernel+=$(awk '/^cpu MHz/ { printf " tsc_early_khz=%d", $4 * 1000; exit }' /proc/cpuinfo)
fi
timeout -k 5 "$limit" qemu-system-x86_64 -M q35 "${machine[@]}" -smp 1 -m "$mem" \
  -nodefaults -no-user-config -display none -no-reboot \
  -kernel "$image/vmlinux" -initrd "$image/initrd" -append "$kernel $options" \
  -drive "$root,if=none,id=root" -device virtio-blk-pci,drive=root "${devices[@]}" \
  -netdev "user,id=n0,net=10.0.2.0/24,host=10.0.2.2$forward" -device virtio-net-pci,netdev=n0,romfile= -device virtio-rng-pci "${link[@]}" \
  -chardev stdio,id=console,signal=off -serial chardev:console -serial "file:$tmp/status" \
  -fw_cfg "name=opt/ashlar/script,file=$script" -fw_cfg "name=opt/ashlar/args,file=$tmp/args" </dev/null &
vm=$!
trap 'kill $vm 2>/dev/null' TERM INT
wait $vm
ended=$?
while kill -0 $vm 2>/dev/null; do wait $vm; ended=$?; done
status=$(tr -dc 0-9 <"$tmp/status" 2>/dev/null)
rm -rf "$tmp"
[ -n "$status" ] && exit "$status"
case $ended in
  124 | 137) echo "run.sh: the VM was killed after $limit s" >&2; exit 124 ;;
esac
echo "run.sh: the VM ended without a status (qemu: $ended)" >&2
exit 125
