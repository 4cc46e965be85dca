#!/bin/bash
# encryption.sh STEP - one boot of a machine with encrypted disks. The share has the package.
#   format    set up and reset; set up with a kill after each step of formatting; write; ends with a power cut
#   reboot    read without any help; lose the key file; take the disk out and add it again; replace the
#             disk key; ends with a power cut
#   recover   on a new system: wrong keys, the recovery, and a second machine that joins and is reinstalled
set -eEuo pipefail
trap 'echo "line $LINENO, called from ${BASH_LINENO[*]}: $BASH_COMMAND"; lsblk; journalctl -b -n 40 -o cat | cut -c1-300' ERR
export DEBIAN_FRONTEND=noninteractive
mount -t 9p -o msize=512000 share /mnt
one=/dev/disk/by-id/virtio-one two=/dev/disk/by-id/virtio-two stick=/dev/disk/by-id/virtio-stick

say() { echo "--- $* ($SECONDS s)"; }
not() { ! "$@"; }
has() { grep "$@" >/dev/null; } # unlike grep -q, it reads its whole input
await() {
  local end=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || { "$@" && return; return 1; }
    sleep 2
  done
}
install_package() { dpkg -i /mnt/ashlar_*.deb >/dev/null; }
power_cut() {
  say power cut
  echo 0 >/dev/ttyS1
  echo b >/proc/sysrq-trigger
}
serving() {
  [ "$(ashlar chunkserver list -o json | jq '[.. | objects | select(.state? == "up")] | length')" = "$1" ] &&
    ashlar gateway list -o json | jq -e '[.. | objects | select(.up? == true)] | length == 1'
}
mapping() { echo "ashlar-$(cryptsetup luksUUID "$1")"; }
alarm() { { ashlar status -o json || true; } | has "\"$1\""; }
opens() { cryptsetup open --test-passphrase --key-file "$1" $one; }
disks_to_change() { ashlar cluster rotate-seal-key --status -o json | jq -e "[.secrets_to_change[] | select(.kind == \"disk\")] | length == $1"; }

# forgotten: the machine has no trace of an encrypted disk.
forgotten() {
  not has uuid /etc/ashlar/disks.json
  dmsetup ls | not has ashlar
  [ -z "$(ls -A /etc/ashlar/keys)" ]
}

# refused TEXT COMMAND…: the command fails with the text, and does not suggest formatting or erasing.
refused() {
  local text=$1
  shift
  not "$@" 2>refusal </dev/null
  cat refusal
  has "$text" refusal
  not has -E -- '--format|wipefs|erase|emptied' refusal
}

pattern() { head -c 1M < <(yes written-by-a-host 2>/dev/null || true); }
attach() {
  sh -e attach.sh >/dev/null
  await compgen -G '/dev/disk/by-path/*-lun-0'
  lun=$(compgen -G '/dev/disk/by-path/*-lun-0')
}
detach() {
  iscsiadm -m node --logout >/dev/null
  iscsiadm -m node -o delete
}
read_back() {
  await serving 1
  attach
  dd if="$lun" bs=1M count=1 iflag=direct status=none | cmp - <(pattern)
  detach
}

# killed_after PATTERN COMMAND… kills the command when a tool whose command line matches has finished.
killed_after() {
  say "killed after $1"
  mkdir -p /run/tools
  for tool in cryptsetup mkfs.xfs; do
    cat >/run/tools/$tool <<TOOL
#!/bin/bash
$(command -v $tool) "\$@" || exit
[[ "$tool \$*" != $1 ]] || kill -9 \$PPID
TOOL
    chmod +x /run/tools/$tool
  done
  shift
  local status=0
  PATH=/run/tools:$PATH "$@" || status=$?
  [ $status = 137 ]
}

# stopped_at FILE COMMAND… runs a command that ends when it comes to write the file.
stopped_at() {
  say "stopped at $1"
  local file=$1
  shift
  chattr +i "$file"
  not "$@" 2>refusal
  chattr -i "$file"
  has "cannot update $file" refusal
}

step_format() {
  install_package
  local setup=(ashlar setup --disk "$one" --format --encrypt --timeout 5m)
  say a reset leaves a blank disk
  "${setup[@]}" >/dev/null
  ashlar setup --reset
  forgotten
  [ -z "$(wipefs $one)" ]

  killed_after '*luksFormat*' "${setup[@]}"
  killed_after '*open*--allow-discards*' "${setup[@]}"
  killed_after 'mkfs.xfs*-q*' "${setup[@]}"
  killed_after '*config*' "${setup[@]}"
  local name
  name=$(mapping $one)
  cryptsetup close "$name" # as a reboot does
  stopped_at /etc/ashlar/disks.json "${setup[@]}"
  say the same command finishes
  "${setup[@]}"
  [ "$(findmnt -no SOURCE /srv/ashlar/disk-1)" = "/dev/mapper/$name" ]
  [ "$(stat -c '%n %U %a' /etc/ashlar/keys/*)" = "/etc/ashlar/keys/${name#ashlar-} root 400" ]
  [ "$(grep -c "${name#ashlar-}" /etc/ashlar/disks.json)" = 1 ]
  "${setup[@]}" -o json | jq -e '.outcome == "unchanged"'
  ashlar disk list --local -o json | jq -e '.disks[0].encrypted and (.devices | all(.formatted | not))'
  ashlar chunkserver list | has encrypted

  say write
  ashlar volume create secret-volume --size 64MiB
  ashlar volume bind secret-volume --to iqn.2026-11.dev.ashlar.test:vm --commands linux >attach.sh
  attach
  pattern | dd of="$lun" bs=1M iflag=fullblock oflag=direct conv=fsync status=none
  detach
  copied() { zcat /srv/ashlar/disk-1/records/*.gz | has 'ashlar.test:vm'; }
  await copied
  # The host searches the raw disks for these texts, and must find them on the stick.
  echo written-by-a-host secret-volume /srv/ashlar/disk-1/CHUNKSERVER* >texts
  cp /etc/ashlar/recovery-*.key recovery.key
  alarm disk-key-unsaved
  ashlar metadata recovery-key --verify recovery.key
  not alarm disk-key-unsaved
  tar c recovery.key attach.sh texts | dd of=$stick conv=fsync status=none
  sync attach.sh texts recovery.key .
  power_cut
}

step_reboot() {
  say after the power cut
  read_back

  say the key file is lost
  local name
  name=$(mapping $one)
  systemctl stop ashlar
  umount /srv/ashlar/disk-1
  cryptsetup close "$name"
  rm /etc/ashlar/keys/*
  systemctl start ashlar
  await serving 1
  [ -s "/etc/ashlar/keys/${name#ashlar-}" ]

  say the disk is taken out, and added again
  ashlar disk remove $one --force
  forgotten
  await serving 0
  ashlar disk list --local
  await ashlar disk add $one --timeout 5m
  read_back

  say the disk key is replaced
  mv recovery.key stolen.key
  cp "/etc/ashlar/keys/${name#ashlar-}" stolen.passphrase
  ashlar cluster rotate-seal-key --timeout 5m
  not ashlar metadata recovery-key missing/recovery.key
  ashlar metadata recovery-key recovery.key
  sleep 10 # several reports of the disk agent
  disks_to_change 1
  opens stolen.passphrase
  ashlar metadata recovery-key --verify recovery.key
  await disks_to_change 0
  not opens stolen.passphrase
  opens "/etc/ashlar/keys/${name#ashlar-}"
  tar c recovery.key stolen.key attach.sh texts | dd of=$stick conv=fsync status=none
  read_back
  ashlar volume create after-replacement --size 64MiB
  copied() { zcat /srv/ashlar/disk-1/records/*.gz | has after-replacement; }
  await copied
  power_cut
}

# boot_second starts a machine without systemd, and with an empty system disk, in namespaces. on_second runs a command there.
boot_second() {
  rm -rf /second
  mkdir /second
  cp -a /etc /second/etc
  rm -r /second/etc/ashlar
  mkdir /second/{srv,lib}
  unshare --mount --pid --fork --kill-child --mount-proc bash -ec '
    umount /srv/ashlar/disk-1
    mount --bind /second/etc /etc
    mount --bind /second/srv /srv
    mount --bind /second/lib /var/lib/ashlar
    mount -t tmpfs none /run/systemd
    for lock in disks change setup; do touch /second/$lock /run/ashlar-$lock.lock; mount --bind /second/$lock /run/ashlar-$lock.lock; done
    touch /second/up
    while :; do sleep 1000; done' &
  second=$!
  await test -e /second/up
}
on_second() { nsenter --target "$(pgrep -P $second)" --mount --pid "$@"; }

step_recover() {
  say on a new system
  install_package
  tar x recovery.key stolen.key attach.sh <$stick
  local header command
  header=$(head -c 32M $one | sha256sum)
  refused 'is an encrypted disk of an existing cluster' ashlar setup
  command=$(grep -o 'ashlar recover [^"]*' refusal)
  refused 'is an encrypted disk of an existing cluster' ashlar setup --disk $one --format --encrypt
  refused 'add --recovery-key-file' ashlar recover --yes --disk $one
  sed '/^check/d; /disk-key/d' recovery.key >old.key
  refused 'has no disk key' ashlar recover --yes --disk $one --recovery-key-file old.key
  sed "s/^disk-key.*/disk-key: $(printf '%064d' 1)/" recovery.key >wrong.key
  refused 'a digit is wrong' ashlar recover --yes --disk $one --recovery-key-file wrong.key
  refused 'the key does not open it' ashlar recover --yes --disk $one --recovery-key-file stolen.key
  [ "$(head -c 32M $one | sha256sum)" = "$header" ]
  sed "/^check/d; /^earlier/d; s/^seal-key.*/seal-key: $(printf '%064d' 1)/" recovery.key >outdated.key
  refused 'add --force' ashlar recover --yes --disk $one --recovery-key-file outdated.key
  dmsetup ls | not has ashlar

  say "$command"
  ${command% FILE} <(cat recovery.key) --yes --timeout 5m
  read_back
  has "$(cryptsetup luksUUID $one)" /etc/ashlar/disks.json
  diff <(grep ^disk-key recovery.key) <(grep -h ^disk-key /etc/ashlar/recovery-*.key)
  [ ! -e /etc/ashlar/keys/cluster ]

  say a second machine encrypts its disk by default
  ip address add 10.0.2.16/24 dev eth0
  local join=(--name second --address 10.0.2.16 --timeout 5m)
  boot_second
  on_second ashlar setup --join "$(ashlar machine token --roles chunkserver)" "${join[@]}" --disk $two --format
  cryptsetup isLuks $two
  await serving 2

  say it is reinstalled
  systemctl stop ashlar-disks # both machines see the disk, and the first would take it in
  kill -9 $second
  await cryptsetup close "$(mapping $two)"
  await serving 1
  boot_second
  local token
  token=$(ashlar machine token --roles chunkserver)
  await on_second ashlar setup --join "$token" "${join[@]}"
  await serving 2
  [ "$(ashlar chunkserver list -o json | jq '[.. | objects | select(has("state"))] | length')" = 2 ]
  kill -9 $second
}

"step_$1"
say "done"
