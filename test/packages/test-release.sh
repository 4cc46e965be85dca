#!/usr/bin/env bash
# test-release.sh - make a release of the working tree with a temporary key, and use each of its parts. TestRelease
# runs it. With COLD=1, the build that must give the same packages starts with an empty Go build cache.
set -eEuo pipefail
trap 'echo "test-release.sh: FAIL in line $LINENO: $BASH_COMMAND" >&2' ERR
cd "$(dirname "$0")/../.."
GO=${GO:-go}
top=$PWD module=$($GO list -m)
previous=a51288fb # release 0.6.0
work=$(mktemp -d)
release=$work/release server=
export GNUPGHOME=$work/gnupg IMAGE_CACHE=$top/bin/image-cache MAINTAINER='Test <test@example.com>'
trap '[ -z "$server" ] || kill "$server"; gpgconf --kill all; rm -rf "$work"' EXIT

say() { echo "=== $* ($SECONDS s)"; }
make_in() { make --no-print-directory --silent -C "$1" TOOLS="$top/bin/tools" "${@:2}"; }
version_of() { "$@" version -o json | jq -r .version; }

# refused TEXT COMMAND… checks that the command fails with that text.
refused() {
  if "${@:2}" >"$work/refusal" 2>&1; then false; fi
  grep -F "$1" "$work/refusal" || { cat "$work/refusal" && false; }
}

# serves_lun COMMAND… starts a cluster with that program in an empty directory and a network namespace, and writes and reads its LUN.
serves_lun() {
  (cd "$(mktemp -d -p "$work")" && timeout 600 unshare --map-root-user --net bash -euo pipefail -c '
    ip link set lo up
    mkfifo ready
    "$@" dev >ready &
    trap "kill $! && wait" EXIT
    read -r _ lun <ready
    qemu-io -f raw -c "write -P 90 1M 1M" -c "read -P 90 1M 1M" "$lun"' - "$@")
}

say a repository with the working tree
mkdir "$work/source"
git ls-files -z --cached --others --exclude-standard | tar --null --ignore-failed-read -T - -c | tar -x -C "$work/source"
git -C "$work/source" init --quiet
git -C "$work/source" add --all --force
git -C "$work/source" -c user.name=Test -c user.email=test@example.com commit --quiet --no-gpg-sign --no-verify -m test

say make release
mkdir -m700 "$GNUPGHOME"
gpg --quiet --batch --passphrase '' --quick-generate-key "$MAINTAINER" rsa4096 sign never
gpg --quiet --batch --passphrase '' --quick-generate-key 'Other <other@example.com>' ed25519 sign never
refused 'name the signing key' make_in "$work/source" release KEY=
refused 'no such secret key' make_in "$work/source" release KEY=nobody
refused 'several keys' make_in "$work/source" release KEY=example.com
refused 'not a release' make_in "$work/source" release KEY=test@example.com DIST="$work"
make_in "$work/source" release KEY=test@example.com DIST="$release"
[ -z "$(git -C "$work/source" status --porcelain)" ]

say checksums
(cd "$release" && grep '^    gpg' "$top/docs/reference/installation.md" | HOME=$work bash -ex)
diff <(cd "$release" && find . -type f ! -name 'SHA256SUMS*' -printf '%P\n' | sort) <(cut -c67- "$release/SHA256SUMS" | sort)
[ "$(gpg --with-colons --show-keys "$release/ashlar.asc" | grep -oE '^(pub|sec)')" = pub ]

say the same binary in each package and in the image
for arch in amd64 arm64; do
  dpkg-deb --extract "$release"/apt/pool/ashlar_*_$arch.deb "$work/$arch"
  binary=$work/$arch/usr/bin/ashlar
  tar -xzOf "$release"/ashlar_*_linux_$arch.tar.gz --wildcards '*/bin/ashlar' | cmp - "$binary"
  skopeo --insecure-policy --override-arch $arch copy --quiet "oci-archive:$release/ashlar-image.tar" "dir:$work/image"
  layer=$(jq -r '.layers[-1].digest' "$work/image/manifest.json")
  tar -xOf "$work/image/${layer#sha256:}" ./usr/bin/ashlar | cmp - "$binary"
  [ "$(grep -c '^Package: ' "$release/apt/dists/stable/main/binary-$arch/Packages")" = 2 ] # with ashlar-proxmox
done
version=$(version_of "$work/amd64/usr/bin/ashlar")

say arm64 under emulation
[ "$(version_of qemu-aarch64 "$work/arm64/usr/bin/ashlar")" = "$version" ]
serves_lun qemu-aarch64 "$work/arm64/usr/bin/ashlar"

say chart and wheel
helm template test "$release/ashlar-csi-$version.tgz" --kube-version 1.34.0 --set images.ashlar=localhost/ashlar:1 |
  grep -F "helm.sh/chart: ashlar-csi-${version//+/_}" >/dev/null
/usr/bin/python3 -m pip install --quiet --no-index --no-compile --root-user-action ignore --target "$work/python" "$release"/ashlar_cinder-*.whl
diff -r "$work/python/ashlar_cinder" "$work/source/packaging/cinder/src/ashlar_cinder"

# The VM reaches this machine's loopback interface too.
/usr/bin/python3 -u -m http.server --bind 127.0.0.1 --directory "$work" 0 >"$work/server" 2>/dev/null &
server=$!
port=$(timeout 60 sh -c 'until grep -oP "port \K\d+" "$0"; do sleep 1; done' "$work/server")

say dnf
# An empty package stands in for the dependencies, so the root has no shell for the package's scripts.
mkdir "$work/stand-in"
echo '{name: stand-in, arch: all, version: 1.0.0, provides: [/bin/sh, /usr/sbin/useradd, util-linux, xfsprogs]}' |
  nfpm package --config - --packager rpm --target "$work/stand-in" >/dev/null
createrepo_c --quiet "$work/stand-in"
# dnf_install ARCH DIR installs ashlar in the empty directory root, from the release in DIR, with the settings of the manual.
dnf_install() {
  rm -rf "${work:?}"/{root,etc}
  mkdir -p "$work"/{root,etc/yum.repos.d}
  echo "[main]" >"$work/etc/dnf.conf"
  grep -E '^    (install|printf) .*/etc/(pki|yum)' docs/reference/installation.md | sed "s|/etc/|$work/etc/|g" |
    (cd "$release" && URL=http://127.0.0.1:$port/$2 bash -e)
  unshare --map-root-user dnf --quiet --assumeyes --config "$work/etc/dnf.conf" --installroot "$work/root" --releasever 9 --forcearch "$1" \
    --setopt reposdir="$work/etc/yum.repos.d" --setopt tsflags=noscripts --repofrompath "stand-in,$work/stand-in" install ashlar
}
dnf_install x86_64 release
cmp "$work/root/usr/bin/ashlar" "$work/amd64/usr/bin/ashlar"
dnf_install aarch64 release
cmp "$work/root/usr/bin/ashlar" "$work/arm64/usr/bin/ashlar"
mkdir "$work/changed"
cp -r "$release/rpm" "$work/changed/"
echo >>"$work/changed/rpm/repodata/repomd.xml"
refused 'Bad GPG signature' dnf_install x86_64 changed

say a build in another directory gives the same packages
git clone --quiet "$work/source" "$work/another/clone"
(
  [ -z "${COLD-}" ] || export GOCACHE=$work/cache
  make_in "$work/another/clone" package DIST="$work/again" >/dev/null
)
for file in "$release"/{apt/pool/*.deb,*.tar.gz}; do cmp "$file" "$work/again/${file##*/}"; done
# The .rpm files differ by their signatures.
rm "$work"/changed/rpm/*.rpm
cp "$work"/again/*.rpm "$work/changed/rpm/"
createrepo_c --quiet "$work/changed/rpm"
gpg --local-user test@example.com --yes --armor --detach-sign "$work/changed/rpm/repodata/repomd.xml"
refused 'is not signed' dnf_install x86_64 changed

say go install
# git takes the module's URL from the local repository, and may use no network. The dependencies come from this machine's module
# cache, and the test's version goes into another one. With -trimpath, their compiled packages are still valid there.
$GO mod download
printf '[url "file://%s"]\ninsteadOf = https://%s\n' "$work/source" "$module" >"$work/gitconfig"
proxy=file://$($GO env GOMODCACHE)/cache/download
(cd "$work" && GIT_CONFIG_GLOBAL=$work/gitconfig GIT_ALLOW_PROTOCOL=file GOPRIVATE=$module GOPROXY=$proxy GOSUMDB=off \
  GOMODCACHE=$work/modules GOFLAGS='-modcacherw -trimpath' GOBIN=$work/gobin $GO install "$module/cmd/ashlar@latest" 2>&1 |
  sed '/^go: downloading/d')
rm -rf "$work"/{modules,source,another,cache}
[ "$(version_of "$work/gobin/ashlar")" = "$version" ]
serves_lun "$work/gobin/ashlar"

say the package of release 0.6.0
mkdir -p "$work"/{previous,share}
git archive $previous | tar -x -C "$work/previous"
make_in "$work/previous" package ARCH=amd64 DIST="$work/share/old" >/dev/null

say apt upgrades it in the VM
cp "$release/ashlar.asc" docs/reference/installation.md "$work/share/"
truncate -s 20G "$work/one"
test/vm/run.sh --systemd --mem 2048 --timeout 7200 --share "$work/share" --drive "$work/one" \
  test/vm/guest/package.sh release "http://10.0.2.2:$port/release" "$version"
echo "test-release.sh: PASS in $SECONDS s"
