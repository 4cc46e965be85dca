#!/usr/bin/env bash
# build.sh DIR ARCH… - build the packages for each ARCH into DIR, in place of those that are there. "make package" runs it.
set -euo pipefail
umask 022
mkdir -p "$1"
dist=$(realpath "$1")
shift
cd "$(dirname "$0")/.."
GO=${GO:-go}
export CGO_ENABLED=0
fail() {
  echo "make package: $*" >&2
  exit 1
}
[ $# -gt 0 ] || fail "ARCH is empty: choose amd64, arm64 or both"
for arch; do
  [[ $arch =~ ^(amd64|arm64)$ ]] || fail "ARCH=$arch: choose amd64, arm64 or both"
done

# A .deb must name a maintainer. By default that is whoever builds it, or else the committer of the source.
if [ -z "${MAINTAINER-}" ]; then
  if name=$(git config user.name) && email=$(git config user.email); then
    MAINTAINER="$name <$email>"
  elif ! { [ -e .git ] && MAINTAINER=$(git log -1 --no-show-signature --format='%cn <%ce>'); }; then
    fail "name the maintainer of the packages: make package MAINTAINER='NAME <ADDRESS>'"
  fi
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
stage=$work/stage

# compile ARCH. The binary must not depend on the directory, or on the builder's choice of a CPU. LDFLAGS has the commit.
compile() {
  GOOS=linux GOARCH=$1 GOAMD64=v1 GOARM64=v8.0 \
    $GO build -trimpath -buildvcs=false -pgo=packaging/cpu.pgo -ldflags "-s -w ${LDFLAGS-}" -o "$work/$1/ashlar" ./cmd/ashlar
}

# ashlar runs the binary for this machine, without the environment that the defaults of some flags come from.
host=$($GO env GOHOSTARCH)
ashlar() { env -i HOME='~' "$work/$host/ashlar" "$@"; }

# put FILE writes the standard input to FILE in the stage.
put() { install -D -m644 /dev/stdin "$stage/$1"; }

# changelog PACKAGE prints the compressed changelog that a .deb must have.
changelog() {
  printf '%s (%s) unstable; urgency=medium\n\n  * See /usr/share/doc/ashlar/CHANGELOG.md.\n\n -- %s  %s\n' \
    "$1" "$VERSION" "$MAINTAINER" "$(date -Ru -d "@$SOURCE_DATE_EPOCH")" | gzip -9n
}

# stage_files prepares the files that are the same for all architectures, with the layout of /usr.
stage_files() {
  put lib/systemd/system/ashlar.service <packaging/ashlar.service
  put lib/systemd/system/ashlar-disks.service <packaging/ashlar-disks.service
  put lib/systemd/system/ashlar-host.service <packaging/ashlar-host.service
  put lib/udev/rules.d/61-ashlar-disks.rules <packaging/61-ashlar-disks.rules
  install packaging/ashlar-false-raid "$stage/lib/udev/"
  ashlar man "$stage/share/man/man1"
  gzip -9n "$stage"/share/man/man1/*
  ashlar completion bash | put share/bash-completion/completions/ashlar
  ashlar completion zsh | put share/zsh/site-functions/_ashlar
  ashlar completion fish | put share/fish/vendor_completions.d/ashlar.fish
  put share/ashlar/ashlar.rules.yml <packaging/ashlar.rules.yml
  put share/ashlar/openapi.json <internal/admin/adminapi/openapi.json
  put share/ashlar/site.schema.json <packaging/site.schema.json
  put share/ashlar/ashlar.dashboard.json <packaging/ashlar.dashboard.json
  for file in README.md CHANGELOG.md docs/*.* docs/*/*.md; do put "share/doc/ashlar/$file" <"$file"; done
  bash packaging/third-party.sh | gzip -9n | put share/doc/ashlar/third-party-licenses.gz
  put LICENSE <LICENSE
  changelog ashlar | put changelog.gz
  changelog ashlar-proxmox | put proxmox-changelog.gz
  sed '/^Comment:/,+1d' packaging/copyright | put proxmox-copyright # the comment is about the binary
  cp -r packaging internal/hosts/host/12-ashlar.rules "$stage/"
  chmod -R a+rX "$stage"
  find "$stage" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
}

# archive ARCH builds the .tar.gz, which installs into /usr/local.
archive() {
  local name=ashlar_${VERSION}_linux_$1
  local dir=$work/$name
  mkdir "$dir"
  cp -r "$stage"/{bin,lib,share} "$dir/"
  sed -i 's|=/usr/bin/|=/usr/local/bin/|' "$dir"/lib/systemd/system/*.service
  sed -i 's|"/usr/lib/|"/usr/local/lib/|' "$dir"/lib/udev/rules.d/*.rules
  install -m644 LICENSE "$dir/share/doc/ashlar/"
  install packaging/scripts/{postinstall,preremove,postremove,uninstall}.sh "$dir/share/ashlar/"
  touch "$dir/share/ashlar/files"
  (cd "$dir" && find bin lib share -type f | LC_ALL=C sort >share/ashlar/files)
  install packaging/scripts/install.sh "$dir/"
  tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "$name" | gzip -n >"$work/out/$name.tar.gz"
}

compile "$host"
field() { ashlar version -o json | sed -n "s/^ *\"$1\": \"\(.*\)\",\$/\1/p"; }
# For dpkg and rpm, it is "~" that sorts a pre-release before its release.
VERSION=$(field version | tr - '~')
time=$(field commit_time)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(date -d "${time:-now}" +%s)}
export VERSION MAINTAINER SOURCE_DATE_EPOCH
stage_files
mkdir "$work/out"
for arch; do
  compile "$arch"
  install -D "$work/$arch/ashlar" "$stage/bin/ashlar"
  for format in deb rpm; do
    (cd "$stage" && ARCH=$arch nfpm package --config packaging/nfpm.yaml --packager $format --target "$work/out" >/dev/null)
  done
  archive "$arch"
done
(cd "$stage" && nfpm package --config packaging/proxmox/nfpm.yaml --packager deb --target "$work/out" >/dev/null)
(cd "$work/out" && sha256sum ashlar* >SHA256SUMS)
rm -f "$dist"/ashlar[_-][0-9]*.{deb,rpm,tar.gz} "$dist"/ashlar-proxmox_[0-9]*.deb
mv "$work"/out/* "$dist/"
ls -d "$dist"/*
