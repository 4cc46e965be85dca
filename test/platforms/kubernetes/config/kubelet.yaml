apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
makeIPTablesUtilChains: false
# No image can be pulled, so none may be removed.
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 10Mi}
# The processor is emulated.
runtimeRequestTimeout: 15m
cpuCFSQuota: false
localStorageCapacityIsolation: false
nodeStatusUpdateFrequency: 20s
