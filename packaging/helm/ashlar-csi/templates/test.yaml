{{- $name := printf "%s-test" (include "ashlar.name" .) }}
# Like the chart's class, but its volume is neither retained nor moved to the trash.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ $name }}
  labels: {{- include "ashlar.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
provisioner: {{ include "ashlar.driver" . }}
reclaimPolicy: Delete
{{- with .Values.storageClass.mountOptions }}
mountOptions: {{ toJson . }}
{{- end }}
parameters: {{- include "ashlar.parameters" (list .Values.storageClass (dict "trash" "false")) | nindent 2 }}
---
# The pod owns its claim, so both are deleted together. After a failure they stay for inspection.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "ashlar.labels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- $selector := .Values.test.nodeSelector | default .Values.node.nodeSelector }}
  {{- include "ashlar.pod" (list . (merge (dict "nodeSelector" $selector) .Values.test)) | nindent 2 }}
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext: {{ toJson .Values.controller.podSecurityContext }}
  containers:
    - name: test
      image: {{ quote .Values.images.ashlar }}
      imagePullPolicy: {{ .Values.imagePullPolicy }}
      command:
        - sh
        - -ec
        - |
          # A directory of the node's own disk is not the root of its file system.
          while read -r _ _ number root dir _; do
            [ "$root $dir" != "/ /data" ] || device=/sys/dev/block/$number
          done </proc/self/mountinfo
          grep -qs ^ASHLAR "${device:-/none}"/slaves/*/device/vendor ||
            { echo "/data is not an ashlar volume: check the value kubeletDir"; exit 1; }
          head -c 4194304 /dev/urandom >/tmp/random
          dd if=/tmp/random of=/data/test bs=1M oflag=direct conv=fsync
          written=$(sha256sum </tmp/random)
          read=$(dd if=/data/test bs=1M iflag=direct | sha256sum)
          [ "$read" = "$written" ] || { echo "the volume returned other data than was written"; exit 1; }
          echo "wrote 4 MiB and read it back"
      {{- include "ashlar.unprivileged" . | nindent 6 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - name: tmp
      emptyDir: {}
    - name: data
      ephemeral:
        volumeClaimTemplate:
          spec:
            storageClassName: {{ $name }}
            accessModes: [ReadWriteOnce]
            resources:
              requests: {storage: 512Mi}
