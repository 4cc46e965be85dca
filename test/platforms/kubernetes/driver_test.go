//go:build e2e

package kubernetes

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const (
	chart     = "../../../packaging/helm/ashlar-csi"
	examples  = "../../../packaging/helm/examples/"
	release   = "ashlar-csi"
	namespace = "ashlar"
	prefix    = "k8s-"
)

// volume has the fields of "ashlar volume show" that the tests read.
type volume struct {
	Name, NAA string
	Size      int64 `json:"size_bytes"`
	Labels    map[string]string
	Bindings  []struct{ Host string }
	Limit     struct{ IOPS int }
}

// installChart creates a user who is limited to the prefix, and installs the chart with that user's token.
func installChart(t *testing.T, options ...string) (tokenFile string) {
	t.Helper()
	user := run(t, "ashlar", "user", "create", "kubernetes", "--role", "operator", "--prefix", prefix, "--quota", "1TiB", "-o", "json")
	tokenFile = filepath.Join(dir(t), "token")
	if err := os.WriteFile(tokenFile, []byte(decode[struct{ Token string }](t, user).Token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	fingerprint := run(t, "sed", "-n", "s/^fingerprint //p", filepath.Join(dir(t), "log", "console.log"))
	kubectl(t, "create", "namespace", namespace)
	kubectl(t, "label", "namespace", namespace, "pod-security.kubernetes.io/enforce=privileged")
	kubectl(t, "-n", namespace, "create", "secret", "generic", "ashlar-token", "--from-file", "token="+tokenFile)
	helm(t, append([]string{
		"install", release, chart, "--values", "values.yaml", "--set-string", "cluster.apiFingerprints[0]=" + fingerprint,
	}, options...)...)
	return tokenFile
}

func helm(t *testing.T, args ...string) string {
	t.Helper()
	return run(t, "helm", append(args, "--namespace", namespace, "--timeout", waitMax.String())...)
}

// claim returns the manifest of a PersistentVolumeClaim. Each of more is a line of its spec.
func claim(name, class, size string, more ...string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec:
  storageClassName: %s
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: %s}}
  %s`, name, class, size, strings.Join(more, "\n  "))
}

// volumeOf returns the volume behind a claim.
func volumeOf(t *testing.T, claim string) volume {
	t.Helper()
	return decode[volume](t, run(t, "ashlar", "volume", "show", prefix+field(t, "pvc/"+claim, ".spec.volumeName"), "-o", "json"))
}

// leftInKubernetes reports the storage objects that exist.
func leftInKubernetes(t *testing.T) error {
	kinds := "pvc,pv,volumeattachment,volumesnapshot,volumesnapshotcontent,volumegroupsnapshot,volumegroupsnapshotcontent"
	if out := kubectl(t, "get", "-A", kinds, "-o", "name"); out != "" {
		return fmt.Errorf("left in Kubernetes:\n%s", out)
	}
	return nil
}

// leftInAshlar reports what the cluster has besides the volume and the target of "ashlar dev".
func leftInAshlar(t *testing.T) error {
	for list, want := range map[string]int{
		"volume list": 1, "target list": 1, "volume list --deleted": 0, "volume snapshot list": 0, "session list": 0,
	} {
		out := run(t, "ashlar", append(strings.Fields(list), "-o", "json")...)
		if len(decode[[]any](t, out)) != want || want == 1 && !regexp.MustCompile(`[":]demo"`).MatchString(out) {
			return fmt.Errorf("left in ashlar, in %s:\n%s", list, run(t, "ashlar", strings.Fields(list)...))
		}
	}
	return nil
}

// traces are scripts that list what an attached volume has on the node.
var traces = map[string]string{
	"sessions":      "ls /sys/class/iscsi_session",
	"disks":         "ls /sys/class/scsi_disk",
	"node records":  "find /etc/iscsi /var/lib/iscsi -path '*/nodes/*' 2>/dev/null || true",
	"iface records": "find /etc/iscsi /var/lib/iscsi -path '*/ifaces/*' ! -name iface.example 2>/dev/null || true",
	"maps":          "find /dev/mapper /sys/block -mindepth 1 -maxdepth 1 ! -name control ! -name 'vd?' ! -name 'loop*' ! -name 'sd*'",
	"WWIDs":         "grep -s '^/' /etc/multipath/wwids || true",
	"loop devices":  "losetup --list --noheadings",
	"mounts":        "grep -F kubernetes.io /proc/1/mounts | grep -E 'kubernetes.io.csi|/dev/(mapper|dm-)' || true",
	"state files":   "find /var/lib/ashlar-csi -type f ! -name node.key",
	"kubelet files": "find /var/lib/kubelet/plugins -path '*/kubernetes.io/csi/*' -type f",
}

// leftOnNode reports the traces of volumes on the node.
func leftOnNode(t *testing.T) error {
	var left []string
	for name, script := range traces {
		if out := onNode(t, script); out != "" {
			left = append(left, name+":\n"+out)
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("left on the node:\n%s", strings.Join(left, "\n"))
	}
	return nil
}
