//go:build e2e

package kubernetes

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// waitMax limits each command and each wait. It only guards against a hang: the node's processor is emulated.
const waitMax = 20 * time.Minute

// dir returns the directory of cluster.sh, and skips the test outside that script.
func dir(t *testing.T) string {
	t.Helper()
	name := os.Getenv("E2E_DIR")
	if name == "" {
		t.Skip("needs Kubernetes: run make test-long SUITE=platforms RUN=TestKubernetes")
	}
	return name
}

// try runs a program with the given input, and returns its standard output.
func try(input, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), waitMax+time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	var stderr bytes.Buffer
	cmd.Stdin = strings.NewReader(input)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

// run runs a program that must succeed.
func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := try("", name, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func kubectl(t *testing.T, args ...string) string {
	t.Helper()
	return run(t, "kubectl", args...)
}

// apply creates or updates the objects of the manifests.
func apply(t *testing.T, manifests ...string) {
	t.Helper()
	if _, err := try("---\n"+strings.Join(manifests, "\n---\n"), "kubectl", "apply", "-f", "-"); err != nil {
		t.Fatal(err)
	}
}

// await waits for a condition of "kubectl wait".
func await(t *testing.T, condition string, objects ...string) {
	t.Helper()
	kubectl(t, append([]string{"wait", "--timeout", waitMax.String(), "--for", condition}, objects...)...)
}

// field returns a field of an object.
func field(t *testing.T, object, path string) string {
	t.Helper()
	return kubectl(t, "get", object, "-o", "jsonpath={"+path+"}")
}

// decode parses a program's JSON output.
func decode[T any](t *testing.T, text string) (value T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	return value
}

// eventually repeats a check until it passes.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	testenv.Poll{Limit: waitMax, Every: 3 * time.Second}.Succeeds(t, "a check to pass", check)
}

// inPod runs a script of sh in a pod.
func inPod(t *testing.T, pod, script string) string {
	t.Helper()
	return kubectl(t, "exec", pod, "--", "/bin/busybox", "sh", "-ec", script)
}

// tryOnNode runs a script of bash on the node, as root, and returns its output.
func tryOnNode(script string) (string, error) {
	conn, err := net.Dial("tcp", "10.0.2.15:7000")
	if err != nil {
		return "", err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(waitMax))
	if _, err := fmt.Fprintf(conn, "(set -e\n%s\n) </dev/null 2>&1; echo \"status $?\"; exit\n", script); err != nil {
		return "", err
	}
	all, err := io.ReadAll(conn)
	out, ok := strings.CutSuffix(string(all), "status 0\n")
	if !ok {
		return out, fmt.Errorf("on the node: %s: failed (%v):\n%s", script, err, out)
	}
	return strings.TrimSpace(out), nil
}

func onNode(t *testing.T, script string) string {
	t.Helper()
	out, err := tryOnNode(script)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// explainFailure prints the state and the logs of the cluster if the test fails. The complete text is stored with the logs.
func explainFailure(t *testing.T) {
	logs := filepath.Join(dir(t), "log")
	show := func(name, out string, err error) {
		os.WriteFile(filepath.Join(logs, name+".txt"), []byte(out), 0o600)
		lines := strings.Split(out, "\n")
		t.Logf("---- %s\n%s", name, strings.Join(lines[max(0, len(lines)-40):], "\n"))
		if err != nil {
			t.Log(err)
		}
	}
	command := func(name string, args ...string) {
		out, err := try("", args[0], args[1:]...)
		show(name, out, err)
	}
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		command("objects", "kubectl", "get", "-A", "node,pod,pvc,pv,volumeattachment,volumesnapshot,volumegroupsnapshot")
		command("warnings", "kubectl", "events", "-A", "--types", "Warning")
		command("ashlar-status", "ashlar", "cluster", "status")
		command("ashlar-volumes", "ashlar", "volume", "list")
		files, _ := filepath.Glob(filepath.Join(logs, "*.log"))
		for _, file := range files {
			out, _ := try("", "tail", "-n", "10", file)
			t.Logf("---- %s\n%s", filepath.Base(file), out)
		}
		if os.Getenv("E2E_NODE") == "" {
			return
		}
		containers, _ := tryOnNode("cd /var/log/pods; ls -d */*")
		scripts := [][2]string{
			{"kubelet", "cat /var/log/kubelet.log"},
			{"containerd", "cat /var/log/containerd.log"},
			{"journal", "journalctl --boot --no-pager"},
			{"paths", "multipath -ll; iscsiadm -m session || true"},
		}
		for container := range strings.FieldsSeq(containers) {
			scripts = append(scripts, [2]string{strings.ReplaceAll(container, "/", "_"), "cat /var/log/pods/" + container + "/*.log"})
		}
		for _, s := range scripts {
			out, err := tryOnNode(s[1])
			show(s[0], out, err)
		}
	})
}
