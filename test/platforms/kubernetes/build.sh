#!/usr/bin/env bash
# build.sh - put what cluster.sh and the tests need into bin/kubernetes. It takes bin/ashlar as it is. Needs root.
#
#   kubernetes/   Kubernetes and helm: a link to $KUBERNETES_BIN, or to an installation from conda-forge
#   bin/          etcd, the CSI sidecars, the snapshot controller and the tests
#   crd/          the snapshot API
#   images/       the container images
#   node/         a link to the VM of build-node.sh
set -euo pipefail
shopt -s inherit_errexit
here=$(cd "$(dirname "$0")" && pwd) top=$(realpath "$here/../../..")
built=$top/bin/kubernetes
export GO=${GO:-go} CGO_ENABLED=0 PATH=$PATH:/usr/sbin:/sbin
KUBERNETES_VERSION=1.34.3 HELM_VERSION=4.2.0
fail() {
  echo "build.sh: $*" >&2
  exit 1
}
[ "$(id -u)" = 0 ] || fail "the Kubernetes tests need root, for namespaces and to build a VM"
[ -x "$top/bin/ashlar" ] || fail "bin/ashlar is missing: run make build"
for tool in qemu-system-x86_64 qemu-img mmdebstrap mkfs.ext4 ip jq openssl readelf; do
  command -v $tool >/dev/null || fail "$tool is missing: run make test-deps FOR=platforms"
done
mkdir -p "$built"/{bin,crd,images}

programs="kube-apiserver kube-controller-manager kube-scheduler kubelet kubectl helm"
if [ -z "${KUBERNETES_BIN-}" ]; then
  conda=$top/test/cache/conda-kubernetes-$KUBERNETES_VERSION-helm-$HELM_VERSION
  KUBERNETES_BIN=$conda/bin
  if [ ! -e "$conda/done" ]; then
    command -v micromamba >/dev/null ||
      fail "install micromamba, which fetches Kubernetes from conda-forge, or set KUBERNETES_BIN to a directory with: $programs"
    echo "build.sh: installing Kubernetes $KUBERNETES_VERSION and helm $HELM_VERSION from conda-forge in $conda"
    rm -rf "$conda"
    micromamba create --quiet --yes --prefix "$conda" --override-channels --channel conda-forge \
      kubernetes-{server,node,client}=$KUBERNETES_VERSION kubernetes-helm=$HELM_VERSION
    touch "$conda/done"
  fi
fi
for program in $programs; do
  [ -x "$KUBERNETES_BIN/$program" ] || fail "$KUBERNETES_BIN has no $program; KUBERNETES_BIN must be a directory with: $programs"
done
ln -sfn "$(realpath "$KUBERNETES_BIN")" "$built/kubernetes"

echo "build.sh: compiling etcd, the sidecars and the tests; the first time takes long"
$GO -C "$here/tools" build -o "$built/bin/" tool
$GO -C "$top" build -o "$built/bin/etcd" go.etcd.io/etcd/server/v3
$GO -C "$here" build -o "$built/bin/csi-attacher" ./attacher
$GO -C "$here" test -c -vet=off -tags e2e -o "$built/bin/kubernetes.test" .
client=$($GO -C "$here/tools" list -m -f '{{.Dir}}' github.com/kubernetes-csi/external-snapshotter/client/v8)
install -m644 "$client"/config/crd/*.k8s.io_*.yaml "$built/crd/"

echo "build.sh: building the images and the node"
image() { bash "$top/packaging/image/oci.sh" --output "$built/images/$1.tar" "${@:2}" >/dev/null; }
bash "$top/packaging/image/build.sh" --name localhost/ashlar:test --output "$built/images/ashlar.tar" "$top/bin/ashlar" >/dev/null
for name in csi-{provisioner,attacher,resizer,snapshotter,node-driver-registrar}; do
  image $name --name localhost/$name:test --file "$built/bin/$name:/$name" --entrypoint /$name
done
image busybox --name localhost/busybox:test --packages busybox-static --keep /bin/busybox \
  --entrypoint /bin/busybox --entrypoint sleep --entrypoint inf

# Debian's PostgreSQL takes the name of the image in the example, so that the example runs unchanged.
name=$(sed -n 's/^ *image: *\(.*postgres:.*\)/\1/p' "$top"/packaging/helm/examples/*.yaml | sort -u)
home=/usr/lib/postgresql/15 options=()
for path in $home/bin/{postgres,initdb,psql,pg_isready} $home/lib/{plpgsql,dict_snowball}.so /usr/share/postgresql/15 \
  /usr/share/zoneinfo/UTC /bin/sh; do
  options+=(--keep "$path")
done
echo 'postgres:x:999:999::/tmp:/bin/sh' >"$built/passwd"
DEBIAN_RELEASE=bookworm image postgres --name "$name" --packages postgresql-15,dash "${options[@]}" --user 999:999 \
  --file "$built/passwd:/etc/passwd" --file "$here/postgres-entrypoint.sh:/entrypoint.sh" --entrypoint /entrypoint.sh \
  --env "PATH=$home/bin:/bin" --env PGHOST=/tmp

node=$(bash "$here/build-node.sh")
ln -sfn "$node" "$built/node"
