# The chart's values in the tests. The node's processor is emulated, so probes and leases get more time.
images:
  ashlar: localhost/ashlar:test
  provisioner: localhost/csi-provisioner:test
  attacher: localhost/csi-attacher:test
  resizer: localhost/csi-resizer:test
  snapshotter: localhost/csi-snapshotter:test
  registrar: localhost/csi-node-driver-registrar:test
cluster:
  api: ["https://192.0.2.1:7491"]
controller:
  replicas: 1
probes: {periodSeconds: 60, timeoutSeconds: 60, failureThreshold: 10}
sidecars:
  extraArgs:
    provisioner: &lease [--leader-election-lease-duration=120s, --leader-election-renew-deadline=100s, --leader-election-retry-period=15s]
    resizer: *lease
    snapshotter: *lease
