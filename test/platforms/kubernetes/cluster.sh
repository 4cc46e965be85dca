#!/usr/bin/env bash
# cluster.sh [--node] COMMAND… - start Kubernetes and ashlar, run COMMAND, and stop them. build.sh must have run. Needs root.
# Everything runs in network, PID and mount namespaces of its own. With --node, a VM joins Kubernetes as node-1.
#
#   10.96.0.1:443         the API server, at the address of its Service, so that pods need no kube-proxy
#   192.0.2.1:3260,3261   ashlar's gateways
#   192.0.2.1:7491        ashlar's console and HTTP API
#   10.0.2.15             the node: kubelet on port 10250, and a root shell on port 7000; its pods are in 10.0.2.128/25
#
# COMMAND finds kubectl, helm and ashlar on its PATH, each set up for an administrator. The logs are in $E2E_DIR/log.
# That directory is kept if COMMAND fails, or if E2E_KEEP is set.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd) top=$(realpath "$here/../../..")
built=$top/bin/kubernetes

if [ $$ != 1 ]; then
  E2E_DIR=$(mktemp -d -t ashlar-kubernetes.XXXXXX)
  export E2E_DIR
  status=0
  unshare --net --pid --mount-proc --kill-child bash "$0" "$@" || status=$?
  if [ $status = 0 ] && [ -z "${E2E_KEEP-}" ]; then
    rm -rf "$E2E_DIR"
  else
    echo "cluster.sh: the logs are in $E2E_DIR/log" >&2
  fi
  exit $status
fi

dir=$E2E_DIR
export PATH=$built/bin:$built/kubernetes:$top/bin:$PATH:/usr/sbin:/sbin
export KUBECONFIG=$dir/kubeconfig KUBECACHEDIR=$dir/cache XDG_CONFIG_HOME=$dir/config HELM_CACHE_HOME=$dir/cache
export ASHLAR_META=127.0.0.1:7400 ASHLAR_IDENTITY_DIR=$dir/ashlar/identity
unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY ASHLAR_{API,CONTEXT,TOKEN,TOKEN_FILE}
trap 'exit 130' INT TERM # PID 1 ignores a signal that it does not handle
declare -A pids

# start NAME COMMAND… runs a daemon until this script ends.
start() {
  "${@:2}" >>"$dir/log/$1.log" 2>&1 </dev/null &
  pids[$1]=$!
}

# await NAME COMMAND… waits until COMMAND succeeds, which shows that the daemon NAME is ready.
await() {
  local deadline=$((SECONDS + 1200))
  until "${@:2}" >"$dir/await.out" 2>&1; do
    if [ $SECONDS -gt $deadline ] || ! kill -0 "${pids[$1]}" 2>/dev/null; then
      echo "cluster.sh: $1 did not become ready" >&2
      tail -n 40 "$dir/await.out" "$dir/log/$1.log" >&2
      exit 1
    fi
    sleep 2
  done
  echo "cluster.sh: $1 is ready after $SECONDS s"
}

# kubeconfig TOKEN prints a configuration for the user with that token.
kubeconfig() {
  cat <<END
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: "https://10.96.0.1", certificate-authority-data: $(base64 -w0 "$dir/api.crt")}}]
users: [{name: test, user: {token: $1}}]
END
}

start_kubernetes() {
  openssl genrsa -out "$dir/accounts.key" 2048 2>/dev/null
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=kubernetes \
    -addext subjectAltName=IP:10.96.0.1 -keyout "$dir/api.key" -out "$dir/api.crt" 2>/dev/null
  printf '%s\n' admin,admin,1,system:masters node-1,system:node:node-1,2,system:nodes >"$dir/tokens"
  kubeconfig admin >"$KUBECONFIG"
  chmod 600 "$KUBECONFIG"
  start etcd etcd --data-dir "$dir/etcd" --log-level warn
  start kube-apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 10.96.0.1 --secure-port 443 \
    --advertise-address 192.0.2.1 --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 \
    --tls-cert-file "$dir/api.crt" --tls-private-key-file "$dir/api.key" --token-auth-file "$dir/tokens" \
    --authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction --allow-privileged \
    --kubelet-preferred-address-types InternalIP --kubelet-timeout 5m --service-account-issuer https://10.96.0.1 \
    --service-account-key-file "$dir/accounts.key" --service-account-signing-key-file "$dir/accounts.key"
  await kube-apiserver kubectl get --raw /readyz
  start kube-controller-manager kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
    --node-monitor-grace-period 20m --root-ca-file "$dir/api.crt" --service-account-private-key-file "$dir/accounts.key"
  start kube-scheduler kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
  kubectl create -f "$built/crd" >/dev/null
  kubectl wait --for condition=Established --timeout 10m crd --all >/dev/null
  start snapshot-controller snapshot-controller --kubeconfig "$KUBECONFIG" --retry-crd-interval-max 10m
  await kube-controller-manager kubectl get serviceaccount default
}

start_ashlar() {
  start ashlar ashlar dev --closed --separate --dir "$dir/ashlar" --portal 192.0.2.1:3260 --gateways 2 --workers 0 --volume demo=1MiB
  await ashlar grep -q '^ready ' "$dir/log/ashlar.log"
  ln -s "$dir"/ashlar/log/*.log "$dir/log/"
  start console ashlar console --listen 192.0.2.1:7491 --dir "$dir/console"
  await console grep -q '^fingerprint ' "$dir/log/console.log"
}

# make_disk writes the node's second disk, /data. It has kubelet, the configuration and the images, which are unpacked here
# because that would take minutes in the VM.
make_disk() {
  local data=$dir/data image
  mkdir "$data"
  cp -L "$built/kubernetes/kubelet" "$here"/config/* "$data/"
  kubeconfig node-1 >"$data/kubeconfig"
  cat >"$dir/containerd.toml" <<END
version = 2
root = "$data/containerd"
state = "$dir/containerd"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
grpc.address = "$dir/containerd.sock"
END
  start containerd "$built/node/containerd" --config "$dir/containerd.toml"
  await containerd test -S "$dir/containerd.sock"
  for image in "$built"/images/*.tar; do
    "$built/node/ctr" --address "$dir/containerd.sock" --namespace k8s.io images import "$image" >/dev/null
  done
  kill "${pids[containerd]}"
  wait "${pids[containerd]}" || true
  mkfs.ext4 -q -m0 -J size=16 -d "$data" "$dir/data.img" 4G # sparse
  rm -rf "$data"
}

start_node() {
  local kernel="console=ttyS0 loglevel=4 net.ifnames=0 nokaslr mitigations=off nowatchdog random.trust_cpu=on tsc=reliable"
  kernel+=" no_timer_check norandmaps systemd.show_status=error systemd.service_watchdogs=no"
  # On a busy host the guest measures the rate of its clock wrongly. If the host is a VM itself, /proc/cpuinfo has that rate.
  if grep -qw hypervisor /proc/cpuinfo; then
    kernel+=$(awk '/^cpu MHz/ { printf " tsc_early_khz=%d", $4 * 1000; exit }' /proc/cpuinfo)
  fi
  make_disk
  qemu-img create -q -f qcow2 -F raw -b "$(realpath "$built/node/root.img")" "$dir/root.qcow2"
  # One thread emulates both CPUs: see test/vm/run.sh.
  start node qemu-system-x86_64 -M q35 -accel tcg,thread=single -cpu Nehalem -smp 2 -m 3072 \
    -nodefaults -no-user-config -display none -serial stdio \
    -kernel "$built/node/vmlinux" -initrd "$built/node/initrd" -append "$kernel" \
    -drive "file=$dir/root.qcow2,format=qcow2,if=virtio,cache=unsafe" -drive "file=$dir/data.img,format=raw,if=virtio,cache=unsafe" \
    -netdev user,id=n0,ipv6=off,hostfwd=tcp:10.0.2.15:10250-:10250,hostfwd=tcp:10.0.2.15:7000-:7000 \
    -device virtio-net-pci,netdev=n0,romfile= -device virtio-rng-pci
}

mkdir "$dir/log"
ip link set lo up
for address in 10.96.0.1 192.0.2.1 10.0.2.15; do ip address add $address/32 dev lo; done
# QEMU passes on the source address of a forwarded connection, and the node would drop a packet from its own address.
ip route replace local 10.0.2.15 dev lo src 192.0.2.1 table local
if [ "${1-}" = --node ]; then
  shift
  export E2E_NODE=node-1
fi
start_kubernetes
[ -z "${E2E_NODE-}" ] || start_node
start_ashlar
[ -z "${E2E_NODE-}" ] || await node kubectl wait --for condition=Ready --timeout 1m node/node-1
"$@" <&0 &
wait $!
