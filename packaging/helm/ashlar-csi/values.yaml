# See docs/kubernetes.md in ashlar's source.

images:
  # Required. No registry has this image: build it with "make image", then push it to your registry or import it on each node.
  ashlar: ""
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
  attacher: registry.k8s.io/sig-storage/csi-attacher:v4.10.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.3.1
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.18.1
imagePullPolicy: IfNotPresent
# Names of Secrets for private registries.
imagePullSecrets: []

# The token of an ashlar user with the role operator. Only the controller gets it.
token:
  # The Secret that has the token, in the release's namespace. Empty means no token, for an open cluster.
  secretName: ashlar-token
  key: token
  # If set, the chart creates that Secret. Helm then stores the token with the release.
  value: ""

# By default, the controller connects to the metaservers that the token names.
cluster:
  # Other addresses of the metaservers, as HOST:PORT.
  meta: []
  # Consoles to use instead of the metaservers, as https://HOST:7490.
  api: []
  # The fingerprints of the consoles' certificates: one for all, or one for each.
  apiFingerprints: []
  # The start of each volume's name; by default the prefix of the token's user. Never change it while volumes exist.
  prefix: ""

# The kubelet's --root-dir, as a path without symbolic links.
kubeletDir: /var/lib/kubelet
# debug, info, warn or error.
logLevel: info

# Kubernetes does not allow changes to the reclaimPolicy, fsType or parameters of an existing class.
storageClass:
  create: true
  name: ashlar
  # Use this class for claims that name none.
  default: false
  reclaimPolicy: Delete
  volumeBindingMode: Immediate
  # ext4 or xfs.
  fsType: ext4
  mountOptions: []
  # pool, blockSize, trash, reserve, iops, bandwidth, burst, weight.
  parameters: {}

snapshots:
  # Run the snapshotter. If their CRDs exist, also create a VolumeSnapshotClass and a VolumeGroupSnapshotClass.
  enabled: true
  className: ashlar
  deletionPolicy: Delete

controller:
  # With two, a standby takes over when a node is lost.
  replicas: 2
  # Use the node's network, if pods cannot reach the ashlar cluster. Each replica then needs a node of its own.
  hostNetwork: false
  healthPort: 9851
  priorityClassName: system-cluster-critical
  nodeSelector: {}
  tolerations:
    - {key: CriticalAddonsOnly, operator: Exists}
  # Replaces the default, which prefers different nodes for the replicas.
  affinity: {}
  podAnnotations: {}
  podSecurityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  # For all containers of the pod.
  extraEnv: []
  # Further sidecars and their volumes. The driver's socket is csi.sock in the volume "socket".
  extraContainers: []
  extraVolumes: []
  resources:
    requests: {cpu: 20m, memory: 64Mi}

# The provisioner, attacher, resizer and snapshotter.
sidecars:
  timeout: 60s
  # The longest pause between retries.
  retryIntervalMax: 30s
  # Concurrent calls of each sidecar.
  workers: 32
  # Requests per second of each sidecar to the Kubernetes API. With the sidecars' default of 5, 200 claims would wait for minutes.
  kubeAPIQPS: 100
  kubeAPIBurst: 200
  verbosity: 2
  # Appended to the arguments; the last value of a flag applies.
  extraArgs:
    provisioner: []
    attacher: []
    resizer: []
    snapshotter: []
  # Also for the registrar.
  resources:
    requests: {cpu: 10m, memory: 32Mi}

node:
  # The node service needs no network of its own: the node's iscsid makes the connections.
  hostNetwork: false
  healthPort: 9852
  # The directory on each node for its key and attachments. Never change it while volumes are attached.
  stateDir: /var/lib/ashlar-csi
  # The most volumes that Kubernetes attaches to one node; 0 means no limit.
  maxVolumes: 0
  priorityClassName: system-node-critical
  nodeSelector: {}
  tolerations:
    - operator: Exists
  affinity: {}
  podAnnotations: {}
  maxUnavailable: 1
  resources:
    requests: {cpu: 20m, memory: 64Mi}

# The probes of the controller and the node service. They do not depend on the ashlar cluster.
probes:
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6

# The pod of "helm test".
test:
  hostNetwork: false
  nodeSelector: {}
  tolerations: []
