#!/bin/sh
# Installs or upgrades ashlar in /usr/local, from the unpacked .tar.gz. Run it as root.
# To remove ashlar and keep its data, run /usr/local/share/ashlar/uninstall.sh.
set -eu
fail() {
  echo "install.sh: $*" >&2
  exit 1
}
[ $# = 0 ] || fail "it takes no arguments, and installs ashlar in /usr/local"
[ "$(id -u)" = 0 ] || fail "run it as root"
[ ! -e /usr/bin/ashlar ] || fail "/usr/bin/ashlar exists: upgrade it with its package manager, or remove that package first"
cd "$(dirname "$0")"
bin/ashlar version || fail "this archive does not run here: use the one for $(uname -m)"
umask 022

list=share/ashlar/files
if [ -e /usr/local/$list ]; then # files that only the installed version has
  grep -vxFf $list /usr/local/$list | (cd /usr/local && xargs rm -f)
fi
# Each file is renamed into place, because running daemons have the old binary open.
while read -r file; do
  if [ -x "$file" ]; then mode=755; else mode=644; fi
  install -D -m $mode "$file" "/usr/local/$file.new"
done <$list
sync -f /usr/local
while read -r file; do mv -f "/usr/local/$file.new" "/usr/local/$file"; done <$list
sh share/ashlar/postinstall.sh
sync -f /usr/local
PATH=$PATH:/usr/sbin:/sbin command -v mkfs.xfs >/dev/null || echo "ashlar: to use --format, install xfsprogs."
PATH=$PATH:/usr/sbin:/sbin command -v cryptsetup >/dev/null || echo "ashlar: to use --encrypt, install cryptsetup."
PATH=$PATH:/usr/sbin:/sbin command -v smartctl >/dev/null || echo "ashlar: to see the health of drives, install smartmontools."
