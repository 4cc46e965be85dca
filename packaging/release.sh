#!/usr/bin/env bash
# release.sh DIR KEY - write everything that a user installs into DIR, in place of the release that is there, and sign it
# with the GnuPG key KEY. "make release" runs it.
set -euo pipefail
shopt -s inherit_errexit
umask 022
dist=$(realpath -m "$1") key=$2
cd "$(dirname "$0")/.."
top=$PWD architectures=(amd64 arm64)
fail() {
  echo "make release: $*" >&2
  exit 1
}

# The checks come first, because compiling takes minutes.
[ -n "$key" ] || fail "name the signing key: make release KEY=FINGERPRINT. \"gpg --list-secret-keys\" lists your keys, and packaging/README.md says how to create one"
missing=()
for tool in gpg:gnupg apt-ftparchive:apt-utils rpmsign:rpm createrepo_c:createrepo-c jq:jq mmdebstrap:mmdebstrap readelf:binutils; do
  command -v "${tool%:*}" >/dev/null || missing+=("${tool#*:}")
done
# Debian's modules are for its own Python, which may not be the first in PATH.
python=/usr/bin/python3
for module in pip setuptools wheel; do
  $python -c "import $module" 2>/dev/null || missing+=("python3-$module")
done
[ ${#missing[@]} = 0 ] || fail "tools are missing; on Debian or Ubuntu: apt-get install ${missing[*]}"
command -v helm >/dev/null || fail "helm is missing: install it, or micromamba, with which make fetches it from conda-forge"

fingerprint=$(gpg --batch --with-colons --list-secret-keys -- "$key" 2>/dev/null |
  awk -F: '$1 == "fpr" && last == "sec" { print $10 } { last = $1 }') ||
  fail "KEY=$key: GnuPG has no such secret key. \"gpg --list-secret-keys\" lists your keys, and \"gpg --import FILE\" adds one"
[[ $fingerprint != *$'\n'* ]] || fail "KEY=$key matches several keys: choose one of ${fingerprint//$'\n'/, }"
sign() { gpg --local-user "$fingerprint" --digest-algo SHA256 --armor "$@"; }
sign --detach-sign </dev/null >/dev/null || fail "KEY=$key cannot sign"

[ ! -e "$dist" ] || [[ -e $dist/SHA256SUMS.asc && -e $dist/ashlar.asc ]] || [ -z "$(ls -A "$dist")" ] ||
  fail "$dist has files that are not a release: choose another directory with DIST=DIR"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
out=$work/out

# apt_repository moves the .deb files into a repository with the suite "stable" and the component "main".
apt_repository() (
  mkdir -p apt/pool
  mv ./*.deb apt/pool/
  cd apt
  for arch in "${architectures[@]}"; do
    index=dists/stable/main/binary-$arch/Packages
    apt-ftparchive --arch "$arch" packages pool | install -D -m644 /dev/stdin "$index"
    gzip -9nk "$index"
  done
  options=()
  for field in Origin=ashlar Label=ashlar Suite=stable Codename=stable Components=main "Architectures=${architectures[*]}"; do
    options+=(-o "APT::FTPArchive::Release::$field")
  done
  apt-ftparchive "${options[@]}" release dists/stable >"$work/Release"
  cd dists/stable
  mv "$work/Release" .
  sign --clearsign --output InRelease Release
  sign --detach-sign --output Release.gpg Release
)

# rpm_repository signs the .rpm files, and moves them into one repository for all architectures.
rpm_repository() {
  mkdir rpm
  mv ./*.rpm rpm/
  rpmsign --addsign --define "__gpg $(command -v gpg)" --define "_gpg_name $fingerprint" --define '_gpg_digest_algo sha256' rpm/*.rpm >/dev/null
  createrepo_c --quiet --no-database --general-compress-type gz rpm
  sign --detach-sign rpm/repodata/repomd.xml
}

# image builds one image for all architectures, from the binaries of the packages.
image() {
  local arch images=()
  for arch in "${architectures[@]}"; do
    bash "$top/packaging/image/build.sh" --arch "$arch" --native "$native" --output "$work/$arch.tar" "$work/$arch/bin/ashlar" >/dev/null
    images+=(--image "$work/$arch.tar")
  done
  bash "$top/packaging/image/oci.sh" --name "localhost/ashlar:${version//+/_}" --output ashlar-image.tar "${images[@]}" >/dev/null
}

# wheel builds the Cinder driver in a copy, because setuptools writes to the source directory. pip does not replace a
# package by another of the same version, so the release's version is appended to the driver's own.
wheel() {
  mkdir "$work/cinder"
  cp -r "$top"/packaging/cinder/{pyproject.toml,src} "$top/LICENSE" "$work/cinder/"
  printf '[egg_info]\ntag_build = +%s\n' "${version//[-+]/.}" >"$work/cinder/setup.cfg"
  $python -m pip wheel --quiet --no-index --no-build-isolation --no-cache-dir --wheel-dir . "$work/cinder"
}

bash packaging/build.sh "$out" "${architectures[@]}" >/dev/null
cd "$out"
rm SHA256SUMS
for arch in "${architectures[@]}"; do
  mkdir "$work/$arch"
  tar -xzf ashlar_*_linux_"$arch".tar.gz -C "$work/$arch" --strip-components 1
done
native=$work/$(${GO:-go} env GOHOSTARCH)/bin/ashlar
version=$("$native" version -o json | jq -r .version)
SOURCE_DATE_EPOCH=$(stat -c %Y "$native")
export SOURCE_DATE_EPOCH

apt_repository
rpm_repository
image
helm package --version "$version" --app-version "$version" "$top/packaging/helm/ashlar-csi" >/dev/null
wheel
gpg --armor --export-options export-minimal --export "$fingerprint" >ashlar.asc
find . -type f -printf '%P\n' | LC_ALL=C sort | xargs sha256sum >"$work/SHA256SUMS"
mv "$work/SHA256SUMS" .
sign --detach-sign SHA256SUMS

mkdir -p "$dist"
[ ! -e "$dist/SHA256SUMS" ] || (cd "$dist" && cut -c67- SHA256SUMS | xargs -rd '\n' rm -f --)
cp -r . "$dist/"
ls -d "$dist"/*
echo "ashlar $version, signed with the key $fingerprint"
