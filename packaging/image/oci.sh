#!/usr/bin/env bash
# oci.sh - build a container image as a tar file, without a container engine. The file is both an OCI layout and a Docker
# archive. Its layers are not compressed; a push to a registry compresses them.
#
#   --name NAME:TAG      the image's name
#   --output FILE        the tar file
#   --arch ARCH          amd64 (default) or arm64
#   --packages A,B       Debian packages for the first layer: see debian.sh
#   --keep PATH          keep only this part of the packages, and the libraries that it needs (repeatable)
#   --file SOURCE:/PATH  a file or directory for the last layer (repeatable)
#   --entrypoint PATH    the program to run (repeat it to add arguments)
#   --env NAME=VALUE     an environment variable (repeatable)
#   --label NAME=VALUE   a label (repeatable)
#   --user UID:GID       the user; root by default
#
# With --image FILE (repeatable), it joins files that it has built for different architectures into one image, and uses only
# --name and --output. That file is not a Docker archive, which has no place for several architectures.
set -euo pipefail
shopt -s inherit_errexit
umask 022
fail() {
  echo "oci.sh: $*" >&2
  exit 1
}
name='' output='' arch=amd64 packages='' user=''
images=() keep=() files=() entrypoint=() labels=() env=()
while [ $# -gt 0 ]; do
  [ $# -ge 2 ] || fail "$1 needs a value; the options are listed at the top of $0"
  case $1 in
    --name) name=$2 ;;
    --output) output=$2 ;;
    --arch) arch=$2 ;;
    --packages) packages=$2 ;;
    --keep) keep+=("$2") ;;
    --file) files+=("$2") ;;
    --entrypoint) entrypoint+=("$2") ;;
    --env) env+=("$2") ;;
    --label) labels+=("$2") ;;
    --user) user=$2 ;;
    --image) images+=("$2") ;;
    *) fail "unknown option $1; the options are listed at the top of $0" ;;
  esac
  shift 2
done
[[ $name =~ ^(localhost|[a-z0-9-]+[.:][a-z0-9.:-]+)(:[0-9]+)?/[a-z0-9][a-z0-9._/-]*:[A-Za-z0-9_][A-Za-z0-9._-]{0,127}$ ]] ||
  fail "\"$name\" is not a full image name: give REGISTRY/NAME:TAG, such as localhost/ashlar:1"
[[ $arch =~ ^(amd64|arm64)$ ]] || fail "architecture \"$arch\": choose amd64 or arm64"
[ -n "$output" ] || fail "give --output FILE"
[ -n "$packages" ] || [ ${#files[@]} -gt 0 ] || [ ${#images[@]} -gt 0 ] || fail "give --packages, --file or --image"
[[ " ${env[*]}" = *" PATH="* ]] || env+=(PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin)
command -v jq >/dev/null || fail "jq is missing; on Debian or Ubuntu: apt-get install jq"

epoch=${SOURCE_DATE_EPOCH:-0}
work=$(mktemp -d)
trap 'rm -rf "$work" "$output.tmp"' EXIT
image=$work/image
mkdir -p "$image/blobs/sha256" "$(dirname "$output")"

archive() { tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$epoch" -c "$@"; }
list() { jq -cn '$ARGS.positional' --args -- "$@"; }

# blob TYPE stores the standard input in the image, and prints its descriptor.
blob() {
  local file sum
  file=$(mktemp -p "$work")
  sum=$(tee "$file" | sha256sum | cut -d' ' -f1)
  jq -cn --arg type "application/vnd.oci.image.$1" --arg digest "sha256:$sum" --argjson size "$(stat -c %s "$file")" \
    '{mediaType: $type, $digest, $size}'
  chmod 644 "$file"
  mv "$file" "$image/blobs/sha256/$sum"
}

# index prints an image index of the descriptors on the standard input.
index() { jq -cs '{schemaVersion: 2, mediaType: "application/vnd.oci.image.index.v1+json", manifests: .}'; }

# finish DESCRIPTOR gives that blob the image's name, and writes the tar file.
finish() {
  jq --arg name "$name" --arg tag "${name##*:}" \
    '.annotations = {"io.containerd.image.name": $name, "org.opencontainers.image.ref.name": $tag}' <<<"$1" | index >"$image/index.json"
  echo '{"imageLayoutVersion":"1.0.0"}' >"$image/oci-layout"
  (cd "$image" && archive -f - -- *) >"$output.tmp"
  mv "$output.tmp" "$output"
  echo "$output: $name"
}

if [ ${#images[@]} -gt 0 ]; then
  joined=$(for file in "${images[@]}"; do
    tar -xf "$file" -C "$image" blobs
    tar -xOf "$file" index.json | jq '.manifests[] | del(.annotations)'
  done | index | blob index.v1+json)
  finish "$joined"
  exit
fi

layers=()
if [ -n "$packages" ]; then
  base=$(bash "$(dirname "$0")/debian.sh" "$arch" "$packages" "${keep[@]}")
  layers+=("$(blob layer.v1.tar <"$base")")
fi
if [ ${#files[@]} -gt 0 ]; then
  for file in "${files[@]}"; do
    [[ $file = *:/* ]] || fail "--file $file: give SOURCE:/PATH"
    path=$work/files${file##*:}
    mkdir -p "$(dirname "$path")"
    cp -rLT "${file%:*}" "$path"
  done
  chmod -R u+w,go=u-w "$work/files"
  layers+=("$(archive -C "$work/files" . | blob layer.v1.tar)")
fi
descriptors=$(printf '%s\n' "${layers[@]}" | jq -cs .)

config=$(jq -cn --arg architecture "$arch" --argjson epoch "$epoch" --argjson layers "$descriptors" --arg User "$user" \
  --argjson Entrypoint "$(list "${entrypoint[@]}")" --argjson Env "$(list "${env[@]}")" --argjson labels "$(list "${labels[@]}")" '{
    created: ($epoch | todate), $architecture, os: "linux",
    config: {$User, $Env, $Entrypoint, Labels: ($labels | map(capture("(?<key>[^=]*)=(?<value>.*)")) | from_entries)},
    rootfs: {type: "layers", diff_ids: ($layers | map(.digest))}
  }' | blob config.v1+json)
manifest=$(jq -cn --argjson config "$config" --argjson layers "$descriptors" \
  '{schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", $config, $layers}' | blob manifest.v1+json)
jq -cn --argjson config "$config" --argjson layers "$descriptors" --arg name "$name" '
  def path: "blobs/" + (.digest | sub(":"; "/"));
  [{Config: ($config | path), RepoTags: [$name], Layers: ($layers | map(path))}]' >"$image/manifest.json"
finish "$(jq --arg architecture "$arch" '.platform = {$architecture, os: "linux"}' <<<"$manifest")"
