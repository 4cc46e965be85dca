#!/bin/bash
# boot.sh - runs in the image of build-boot.sh, whose root is a volume. It adds the other paths with the script of "ashlar target
# script", and then writes and verifies a file until the test closes the control connection.
set -eEuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND"; dmesg | tail -40' ERR
input=/sys/firmware/qemu_fw_cfg/by_name/opt/ashlar
control=$(cat $input/control/raw)
root=$(findmnt -no SOURCE /)
echo "the root is $root"
[[ $root == /dev/mapper/* ]]
for _ in $(seq 100); do multipathd show daemon | grep -q idle && break; sleep .3; done
sh $input/attach/raw
multipath -ll

verify() {
  local round=0
  until [ -e /run/stop ]; do
    round=$((round + 1))
    fio --name=verify --filename=/root/data --size=2m --eta=never --rw=randwrite --bs=16k --direct=1 --end_fsync=1 \
      --verify=pattern --verify_pattern="$(printf '0x%08x' $((0x10000000 + round)))%o" --verify_fatal=1 --output=/run/fio ||
      { cat /run/fio; return 1; }
    echo "round $round" >&3 || true
  done
}
exec 3<>"/dev/tcp/${control%:*}/${control#*:}"
verify &
writer=$!
read -r _ <&3
touch /run/stop
wait $writer

echo 3 >/proc/sys/vm/drop_caches
(cd / && md5sum --quiet -c /var/lib/dpkg/info/open-iscsi.md5sums --ignore-missing)
if dmesg | grep -E 'EXT4-fs.*error|I/O error, dev dm-'; then exit 1; fi
