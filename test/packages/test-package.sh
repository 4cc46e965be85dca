#!/usr/bin/env bash
# test-package.sh - build the packages for amd64 in two versions, inspect them, and take one machine through their whole
# life in the VM with systemd (guest/package.sh). TestPackage runs it.
set -eEuo pipefail
trap 'echo "test-package.sh: FAIL in line $LINENO: $BASH_COMMAND" >&2' ERR
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The older version is a commit before a release, and the newer one that release. Its hash is lower on purpose.
build() { make --no-print-directory --silent package ARCH=amd64 DIST="$work/share/$1" STAMP="$2"; }
build old "v0.9.0-1-gffffffff,ffffffffffff,$(($(date +%s) - 60))"
build new "v0.9.1,000000000000,$(date +%s)"

echo "=== inspection"
new=$work/share/new
(cd "$new" && sha256sum --check --quiet SHA256SUMS)
lintian --allow-root --fail-on error,warning "$new"/*.deb
rpm() { command rpm --dbpath "$work/rpmdb" "$@"; }
rpm --checksig "$new"/*.rpm
[ "$(rpm -qp --queryformat '%{NAME} %{VERSION} %{ARCH}' "$new"/*.rpm)" = "ashlar 0.9.1+g000000000000 x86_64" ]
old=$(rpm -qp --queryformat '%{VERSION}' "$work"/share/old/*.rpm)
[ "$(rpm --eval "%{lua:print(rpm.vercmp('$old', '0.9.1+g000000000000'))}")" = -1 ]
[ "$(rpm -qp --queryformat '%{POSTIN}' "$new"/*.rpm)" = "$(cat packaging/scripts/postinstall.sh)" ]
[ "$(rpm -qp --queryformat '%{PREUN}' "$new"/*.rpm)" = "$(cat packaging/scripts/preremove.sh)" ]
rpm -qp --requires "$new"/*.rpm | grep -x xfsprogs
# The VM runs only the .deb, so the .rpm must have the same files, apart from each format's own.
common() { grep -vE 'lintian|needrestart|initramfs|/licenses/|/copyright$|/changelog.gz$' | sed 's|^\./|/|; s|vendor-completions|site-functions|' | sort; }
diff <(dpkg-deb --contents "$new"/ashlar_*.deb | awk '/^-/ { print $NF }' | common) <(rpm -qplv "$new"/*.rpm | awk '/^-/ { print $NF }' | common)

bash test/packages/test-package-proxmox.sh "$new"

# boot STEP DISK… runs a step of the guest's script with those disks.
boot() {
  echo "=== $1"
  local step=$1 disk drives=()
  shift
  for disk; do drives+=(--drive "$work/$disk"); done
  test/vm/run.sh --systemd --mem 2048 --timeout 3600 --disk "$work/root.qcow2" --share "$work/share" "${drives[@]}" \
    test/vm/guest/package.sh "$step"
}
truncate -s 20G "$work"/{one,two,kept}
truncate -s 1M "$work/stick"
boot install one two
boot grow two one # the devices swap their names
boot missing one
boot remove one two
rm "$work/root.qcow2"
boot keep kept stick
rm "$work/root.qcow2"
boot recover kept stick
rm "$work/root.qcow2"
boot adopt
boot adopted
echo "test-package.sh: PASS in $SECONDS s"
