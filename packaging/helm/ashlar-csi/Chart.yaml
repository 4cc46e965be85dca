apiVersion: v2
name: ashlar-csi
description: Persistent volumes from an ashlar cluster, over iSCSI with multipath
type: application
version: 0.6.0
kubeVersion: ">=1.28.0-0"
keywords: [csi, storage, iscsi]
